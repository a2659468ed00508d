#!/usr/bin/env python3
"""Damages one file of a stopped member in every way, starts the cluster again, and says what came of it.

Every cell starts from a copy of the same directories. They hold 200 small keys, 70 MB of history in two WAL files, a
checkpoint, and one last key that was written just before the members were stopped. In a cluster of three, only the damaged
member and one other have that key, and the damaged member starts together with the third, which lacks it.
"""

import argparse
import base64
import enum
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

BLOCK = 4096
KEYS = 200
LAST = "k-last"
# How long the damaged member and the one that lags may try to elect a leader before the third member starts.
ELECTION_SECONDS = 2.5
SERVE_SECONDS = 20.0
LOG_SECONDS = 1.0
FLAGS = ["--heartbeat-interval=50", "--election-timeout=500", "--snapshot-count=40"]
# Each kind of file: the pattern of its names, and which of the matching files is taken.
EVENKEEL_FILES = {
    "newest WAL file": ("wal/*.seg", -1),
    "older WAL file": ("wal/*.seg", 0),
    "checkpoint": ("checkpoint/*.ckpt", -1),
    "end file": ("wal-end", 0),
    "spare WAL file": ("wal/*.spare", 0),
    "guard": ("snap", 0),
    "lock": ("lock", 0),
}
ETCD_FILES = {
    "newest WAL file": ("wal/*.wal", -1),
    "older WAL file": ("wal/*.wal", 0),
    "database": ("snap/db", 0),
    "snapshot file": ("snap/*.snap", -1),
    "spare WAL file": ("wal/*.tmp", 0),
}
REPAIRS = re.compile("repaired|repairing|found damaged values|comes back by itself|last write of the WAL|has lost entr")


class Outcome(enum.StrEnum):
    """What came of a fault. Those in capitals are failures."""

    HARMLESS = "harmless"
    REPAIRED = "repaired"
    REFUSED = "refused"
    WINDOW = "window"
    UNEXPLAINED = "UNEXPLAINED"
    WRONG = "WRONG DATA"
    LOST = "LOST"


@dataclass(frozen=True)
class Cell:
    """One fault of one file."""

    kind: str
    fault: str
    position: str


@dataclass(frozen=True)
class Column:
    """The size of a cluster and the way in which it was stopped."""

    size: int
    stop: signal.Signals

    def __str__(self) -> str:
        return f"{self.size}, {'killed' if self.stop == signal.SIGKILL else 'clean'}"


class Cluster:
    """Members on loopback. Member 0 is the one that is damaged."""

    def __init__(self, server: Path, etcdctl: Path, size: int, root: Path) -> None:
        self.server, self.etcdctl, self.size, self.root = server, etcdctl, size, root
        self.claims = [claim_port() for _ in range(2 * size)]
        self.urls = [f"http://127.0.0.1:{claim.getsockname()[1]}" for claim in self.claims]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def data(self, member: int) -> Path:
        return self.root / "data" / f"m{member}"

    def log(self, member: int) -> Path:
        return self.root / "data" / f"m{member}.log"

    def start(self, member: int) -> None:
        client, peer = self.urls[member], self.urls[self.size + member]
        members = ",".join(f"m{n}={self.urls[self.size + n]}" for n in range(self.size))
        flags = [f"--name=m{member}", f"--data-dir={self.data(member)}", f"--initial-cluster={members}"]
        flags += [f"--{use}-client-urls={client}" for use in ("listen", "advertise")]
        flags += [f"--{use}-peer-urls={peer}" for use in ("listen", "initial-advertise")]
        self.log(member).parent.mkdir(exist_ok=True)
        with self.log(member).open("ab") as log:
            self.processes[member] = subprocess.Popen([self.server, *flags, *FLAGS], stdout=log, stderr=log)

    def stop(self, members: list[int], how: signal.Signals) -> None:
        stopping = [self.processes.pop(member) for member in members if member in self.processes]
        for process in stopping:
            process.send_signal(how)
        for process in stopping:
            process.wait()

    def runs(self, member: int) -> bool:
        return self.processes[member].poll() is None

    def is_ready(self, member: int) -> bool:
        return self.log(member).read_text(errors="replace").count("ready to serve client requests") > 0

    def call(self, member: int, *arguments: str, data: bytes = b"") -> str | None:
        command = [str(self.etcdctl), f"--endpoints={self.urls[member]}", "--command-timeout=5s", *arguments]
        done = subprocess.run(command, input=data, capture_output=True, check=False)
        return done.stdout.decode() if done.returncode == 0 else None

    def must(self, member: int, *arguments: str, data: bytes = b"") -> str:
        output = self.call(member, *arguments, data=data)
        if output is None:
            raise RuntimeError(f"etcdctl {' '.join(arguments)} failed on a healthy cluster; see {self.log(member)}")
        return output

    def keys(self, member: int) -> dict[str, str] | None:
        output = self.call(member, "get", "k", "--prefix", "-w", "json")
        if output is None:
            return None
        rows = json.loads(output).get("kvs", [])
        return {base64.b64decode(row["key"]).decode(errors="replace"): row.get("value", "") for row in rows}

    def history(self, member: int, revision: int) -> int | None:
        output = self.call(member, "endpoint", "hashkv", f"--rev={revision}", "-w", "json")
        return None if output is None else int(json.loads(output)[0]["HashKV"]["hash"])


def claim_port() -> socket.socket:
    """Claims a TCP port below the ephemeral range by binding the UDP port of the same number."""
    for port in range(12000, 20000):
        claim = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            with socket.create_server(("127.0.0.1", port)):
                return claim
        except OSError:
            claim.close()
    raise RuntimeError("no free port")


def wait_for(condition: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if deadline < time.monotonic():
            return False
        time.sleep(0.05)
    return True


def copy(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "-a", "--sparse=never", source, target], check=True)


def used_blocks(content: bytes) -> list[int]:
    """The offsets of the blocks that hold data. WAL files are preallocated, so most of the newest one is zeros."""
    blocks = range(0, len(content), BLOCK)
    return [at for at in blocks if content[at : at + BLOCK].strip(b"\0")] or list(blocks)


def positions(content: bytes) -> dict[str, int]:
    blocks = used_blocks(content)
    if len(blocks) < 2:
        return {"only": blocks[0]} if blocks else {}
    found = {}
    # A last block that lies far behind all others is the trailer of an Evenkeel segment.
    if len(blocks) > 2 and blocks[-1] - blocks[-2] > 256 * BLOCK:
        found["trailer"] = blocks.pop()
    return {"first": blocks[0], "middle": blocks[len(blocks) // 2], "last": blocks[-1], **found}


def damage(file: Path, older: bytes, fault: str, at: int | None) -> None:
    if fault == "delete":
        file.unlink()
    elif at is None:
        file.write_bytes(older)
    elif fault == "truncate":
        os.truncate(file, at)
    else:
        with file.open("r+b") as opened:
            opened.seek(at)
            block = bytearray(opened.read(BLOCK))
            if fault == "flip":
                block[max(len(block.rstrip(b"\0")) - 1, 0)] ^= 1
            else:
                block[:] = (older[at : at + BLOCK] if fault == "older copy" else b"").ljust(len(block), b"\0")
            opened.seek(at)
            opened.write(block)


class Trial:
    """The cells of one column, which share the directories that they start from."""

    def __init__(self, cluster: Cluster, column: Column, is_evenkeel: bool) -> None:
        self.cluster, self.column, self.is_evenkeel = cluster, column, is_evenkeel
        self.files = EVENKEEL_FILES if is_evenkeel else ETCD_FILES
        self.stopped, self.older = cluster.root / "stopped", cluster.root / "older"
        self.expected: dict[str, str] = {}
        self.revision, self.hash = 0, 0

    def prepare(self) -> None:
        cluster, members = self.cluster, list(range(self.cluster.size))
        for member in members:
            cluster.start(member)
        if not wait_for(lambda: all(map(cluster.is_ready, members)), SERVE_SECONDS):
            raise RuntimeError(f"the cluster does not start; see {cluster.log(0)}")
        for first in range(0, KEYS, 100):
            puts = "".join(f"put k{n:03} value-{n:03}-{'v' * 100}\n" for n in range(first, first + 100))
            cluster.must(0, "txn", data=f"\n{puts}\n\n".encode())
        for number in range(100):
            cluster.must(0, "put", "history", data=b"h" * (1_000_000 if number < 70 else 2_000))
            if number in (20, 72):
                # Each file has its older copy from a moment at which it was still being written.
                cluster.processes[0].send_signal(signal.SIGSTOP)
                copy(cluster.data(0), self.older / str(number))
                cluster.processes[0].send_signal(signal.SIGCONT)
        self.revision = int(json.loads(cluster.must(0, "get", LAST, "-w", "json"))["header"]["revision"])
        self.hash = cluster.history(0, self.revision) or 0
        self.expected = (cluster.keys(0) or {}) | {LAST: base64.b64encode(b"acknowledged").decode()}
        cluster.stop(members[2:], signal.SIGTERM)
        time.sleep(2)
        cluster.must(0, "put", LAST, "acknowledged")
        if self.column.stop == signal.SIGKILL:
            cluster.stop(members, signal.SIGKILL)
        for member in members:
            cluster.stop([member], signal.SIGTERM)
            cluster.log(member).unlink()
        copy(cluster.root / "data", self.stopped)

    def find(self, directory: Path, kind: str) -> Path | None:
        pattern, which = self.files[kind]
        matches = sorted((directory / "member").glob(pattern))
        return matches[which] if matches else None

    def cells(self) -> Iterator[tuple[Cell, int | None]]:
        for kind in self.files:
            file = self.find(self.stopped / "m0", kind)
            if file is None:
                continue
            blocks = positions(file.read_bytes())
            for fault in ("flip", "zero", "truncate", "older copy"):
                yield from ((Cell(kind, fault, position), at) for position, at in blocks.items())
            if len(blocks) > 1:
                yield Cell(kind, "older copy", "whole"), None
            yield Cell(kind, "delete", "whole"), None

    def run(self, cell: Cell, at: int | None) -> Outcome:
        cluster = self.cluster
        copy(self.stopped, cluster.root / "data")
        file = self.find(cluster.data(0), cell.kind)
        assert file is not None
        older = self.find(self.older / ("20" if cell.kind in ("older WAL file", "checkpoint") else "72"), cell.kind)
        damage(file, older.read_bytes() if older else b"", cell.fault, at)
        try:
            self.start()
            return self.judge(file)
        finally:
            cluster.stop(list(cluster.processes), signal.SIGKILL)

    def start(self) -> None:
        cluster = self.cluster
        cluster.start(0)
        if cluster.size > 1:
            cluster.start(2)
            wait_for(lambda: cluster.is_ready(2) or not cluster.runs(0), ELECTION_SECONDS)
            cluster.start(1)
            wait_for(lambda: cluster.is_ready(1) and cluster.is_ready(2), SERVE_SECONDS)
        wait_for(lambda: cluster.is_ready(0) or not cluster.runs(0), SERVE_SECONDS)
        if cluster.size > 1 and not cluster.runs(0):
            # A supervisor starts it again, now that the others have a leader.
            cluster.start(0)
            wait_for(lambda: cluster.is_ready(0) or not cluster.runs(0), SERVE_SECONDS)

    def judge(self, file: Path) -> Outcome:
        cluster = self.cluster
        serves = False
        for member in reversed(range(cluster.size)):
            keys, history = self.read(member)
            if keys is not None and keys != self.expected:
                lacks_last = keys == {key: value for key, value in self.expected.items() if key != LAST}
                has_window = self.is_evenkeel and self.column == Column(1, signal.SIGKILL)
                is_subset = keys.items() < self.expected.items()
                return Outcome.WINDOW if lacks_last and has_window else Outcome.LOST if is_subset else Outcome.WRONG
            if history not in (None, self.hash):
                return Outcome.WRONG
            serves = keys is not None and history is not None
            if member > 0 and not serves:
                return Outcome.UNEXPLAINED
        if serves:
            return Outcome.REPAIRED if REPAIRS.search(cluster.log(0).read_text(errors="replace")) else Outcome.HARMLESS
        # The log is written asynchronously, so an error can reach the client before it reaches the file.
        return Outcome.REFUSED if wait_for(lambda: self.names_cause(file), LOG_SECONDS) else Outcome.UNEXPLAINED

    def names_cause(self, file: Path) -> bool:
        """Whether the damaged member has logged an error that names the file or its kind."""
        lines = self.cluster.log(0).read_text(errors="replace").splitlines()
        errors = [line for line in lines if re.search('"(error|fatal|panic)"|^panic', line)]
        causes = (file.name, "checkpoint", "already been bootstrapped", "wal", "WAL", "snap", "database", "backend")
        return any(cause in line for line in errors for cause in causes)

    def read(self, member: int) -> tuple[dict[str, str] | None, int | None]:
        """A member of a cluster has a few seconds for a repair, or for its promotion after it has rejoined."""
        cluster = self.cluster
        deadline = time.monotonic() + (8 if cluster.size > 1 else 0)
        while cluster.runs(member) and cluster.is_ready(member):
            keys, history = cluster.keys(member), cluster.history(member, self.revision)
            if (keys is not None and history is not None) or deadline < time.monotonic():
                return keys, history
            time.sleep(0.5)
        return None, None


def run_part(arguments: argparse.Namespace, column: Column, part: int, parts: int) -> dict[Cell, Outcome]:
    version = subprocess.run([arguments.server, "--version"], capture_output=True, text=True, check=True).stdout
    outcomes = {}
    with tempfile.TemporaryDirectory(prefix="fault-matrix-") as root:
        (Path(root) / "older").mkdir()
        cluster = Cluster(arguments.server, arguments.etcdctl, column.size, Path(root))
        trial = Trial(cluster, column, "evenkeel" in version.lower())
        try:
            trial.prepare()
            kinds = [kind for kind in trial.files if re.search(arguments.files, kind)][part::parts]
            for cell, at in (found for found in trial.cells() if found[0].kind in kinds):
                outcomes[cell] = trial.run(cell, at)
                print(f"{column}: {cell.kind}, {cell.fault}, {cell.position}: {outcomes[cell]}", file=sys.stderr)
                if arguments.logs:
                    name = re.sub(r"\W+", "-", f"{column} {cell.kind} {cell.fault} {cell.position}")
                    shutil.copy(cluster.log(0), arguments.logs / f"{name}.log")
        finally:
            cluster.stop(list(cluster.processes), signal.SIGKILL)
    return outcomes


def table(outcomes: dict[Column, dict[Cell, Outcome]]) -> str:
    """A Markdown table. The positions of a fault share a row where their outcomes are equal."""
    rows: dict[tuple[str, ...], list[str]] = {}
    for cell in dict.fromkeys(cell for column in outcomes.values() for cell in column):
        results = tuple(str(column.get(cell, "no such file or block")) for column in outcomes.values())
        rows.setdefault((cell.kind, cell.fault, *results), []).append(cell.position)
    lines = [["File", "Fault", "Block", *map(str, outcomes)], ["---"] * (3 + len(outcomes))]
    lines += [[kind, fault, ", ".join(blocks), *results] for (kind, fault, *results), blocks in rows.items()]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path, help="the evenkeel or etcd program")
    oracle = Path(__file__).resolve().parent.parent / "target/oracle/3.7.3/etcdctl"
    parser.add_argument("--etcdctl", type=Path, default=oracle, help="default: the one that scripts/oracle builds")
    parser.add_argument("--members", type=int, nargs="+", choices=(1, 3), default=[1, 3], help="cluster sizes")
    parser.add_argument("--files", default="", help="only the kinds of file that match this regular expression")
    parser.add_argument("--parts", type=int, default=1, help="clusters that work on each column at the same time")
    parser.add_argument("--logs", type=Path, help="a directory that gets the damaged member's log of each cell")
    arguments = parser.parse_args()
    for program in (arguments.server, arguments.etcdctl):
        if not os.access(program, os.X_OK):
            parser.error(f"{program} is not a program")
    if arguments.logs:
        arguments.logs.mkdir(parents=True, exist_ok=True)
    columns = [Column(size, stop) for size in arguments.members for stop in (signal.SIGTERM, signal.SIGKILL)]
    parts = range(arguments.parts)
    with ThreadPoolExecutor(len(columns) * len(parts)) as pool:
        jobs = {it: [pool.submit(run_part, arguments, it, part, len(parts)) for part in parts] for it in columns}
    outcomes = {it: {cell: found for job in jobs[it] for cell, found in job.result().items()} for it in columns}
    print(table(outcomes))
    return int(any(outcome.isupper() for column in outcomes.values() for outcome in column.values()))


if __name__ == "__main__":
    sys.exit(main())
