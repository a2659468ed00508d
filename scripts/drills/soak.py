"""A real kube-apiserver on three members under steady load: do size, memory and descriptors stay level?

The first third of the run fills caches and log. A figure is level if, on every member, the last third's mean is at
most 5 % above the middle third's, and its peak at most 10 %. A run of less than half an hour is still filling, and
fails. So does one in which a call failed, a watch missed a write, or the load fell behind.

Needs kube-apiserver (conda-forge: kubernetes-server), openssl and 3 GB of disk.
"""

import argparse
import contextlib
import csv
import os
import statistics
import sys
import time
from pathlib import Path

import matplotlib
from matplotlib.figure import Figure

import kube
from processes import ROOT, Member, NeverHappened, Site, found, program, server

SAMPLES = 500
GROWTH_MAX = {statistics.mean: 1.05, max: 1.10}
LOAD_MIN = 0.95
MIB = 1 << 20
FIGURES = {
    "store": "Store, MiB",
    "disk": "Data directory, MiB",
    "memory": "Resident memory, MiB",
    "descriptors": "Open descriptors",
}


def disk_bytes(folder):
    total = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def sample(member, minute):
    """The size of the store is the member's word, the rest the kernel's."""
    member.expect_alive()
    process = Path(f"/proc/{member.process.pid}")
    return {
        "minute": round(minute, 3),
        "member": member.name,
        "descriptors": len(os.listdir(process / "fd")),
        "memory": round(int((process / "statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / MIB, 1),
        "disk": round(disk_bytes(member.data) / MIB, 1),
        "store": round(member.metrics()["etcd_mvcc_db_total_size_in_bytes"] / MIB, 1),
    }


def record(members, minutes, path):
    """Samples by member. They are in `path` as soon as they are taken."""
    samples, began = {member.name: [] for member in members}, time.monotonic()
    with open(path, "w", buffering=1) as file:
        table = csv.DictWriter(file, ["minute", "member", *FIGURES], lineterminator="\n")
        table.writeheader()
        for number in range(SAMPLES + 1):
            time.sleep(max(0, began + minutes * 60 * number / SAMPLES - time.monotonic()))
            for member in members:
                samples[member.name].append(sample(member, (time.monotonic() - began) / 60))
                table.writerow(samples[member.name][-1])
    return samples


def judge(samples):
    """Prints the middle third beside the last one, and yields what is not level."""
    print(f"{'':26}{'mean':^16}{'peak':^16}")
    for figure, title in FIGURES.items():
        for name, rows in samples.items():
            values, third = [row[figure] for row in rows], len(rows) // 3
            middle, last = values[third:-third], values[-third:]
            is_level = all(of(last) <= of(middle) * growth for of, growth in GROWTH_MAX.items())
            columns = "".join(f"{of(middle):6.0f} -> {of(last):<6.0f}" for of in GROWTH_MAX)
            print(f"{title:22}{name:4}{columns}{'level' if is_level else 'GROWS'}")
            if not is_level:
                yield f"{figure} of {name} is not level"


def plot(samples, minutes, path):
    matplotlib.rcParams.update({"svg.fonttype": "none", "font.size": 9, "path.simplify_threshold": 0.5})
    picture = Figure(figsize=(9, 5), layout="constrained")
    for axes, (figure, title) in zip(picture.subplots(2, 2, sharex=True).flat, FIGURES.items()):
        axes.axvspan(0, minutes / 3, color="0.93", label="warm-up")
        for name, rows in samples.items():
            axes.plot([row["minute"] for row in rows], [row[figure] for row in rows], linewidth=0.8, label=name)
        axes.set(title=title, xlim=(0, minutes), ylim=(0, axes.get_ylim()[1] * 1.1))
        axes.spines[["top", "right"]].set_visible(False)
    axes.legend(ncols=4, loc="lower right", frameon=False)
    picture.supxlabel("minutes", fontsize=9)
    picture.savefig(path, metadata={"Date": None, "Creator": None})


def main():
    parser = argparse.ArgumentParser("scripts/soak", None, __doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--minutes", type=int, default=60, help="default: 60")
    parser.add_argument("--server", help="default: a release build of this tree")
    parser.add_argument("--apiserver", default="kube-apiserver", help="default: the one in PATH")
    parser.add_argument("--out", type=Path, default=ROOT / "target/soak", help="plot, samples, logs (target/soak)")
    options = parser.parse_args()
    if options.minutes < 1:
        parser.error("--minutes takes 1 or more")
    apiserver = program(options.apiserver, "install it, or name it with --apiserver")

    with Site(options.out) as site:
        members = [Member(site, name) for name in ("m1", "m2", "m3")]
        found(members, server(options.server))
        load = kube.Load(kube.ApiServer(site, apiserver, members))
        print(f"under load for {options.minutes} minutes; samples and logs are in {site.out}")
        samples = record(members, options.minutes, site.out / "samples.csv")
        plot(samples, options.minutes, site.out / "soak.svg")
        faults = list(judge(samples))
        try:
            load.finish()
        except NeverHappened as error:
            faults.append(f"{error}; they showed {dict(load.seen)}")
        counted = members[0].metrics()

    print(f"steps: {dict(load.done)}; failed: {load.failed.total()}; changes seen by watches: {load.seen.total()}")
    print(
        f"m1 wrote {counted['etcd_disk_wal_write_bytes_total'] / MIB:.0f} MiB of log",
        f"ended {counted['etcd_debugging_lease_revoked_total']:.0f} leases",
        f"saw {counted['etcd_server_leader_changes_seen_total']:.0f} leader(s)",
        f"took {counted['process_cpu_seconds_total']:.0f} s of CPU",
        sep=", ",
    )
    faults += [f"{step} failed {count} times" for step, count in load.failed.items()]
    if load.done["update"] < LOAD_MIN * kube.UPDATES_PER_S * options.minutes * 60:
        faults.append("the load fell behind: use a release build, and a machine that is less busy")
    if faults:
        sys.exit("FAILED: " + "; ".join(faults))


if __name__ == "__main__":
    try:
        main()
    except NeverHappened as error:
        sys.exit(f"{error}: see the logs in the folder of --out")
