"""Disposable copies of this machine, on a network of their own.

A machine sees the host's files through an overlay, so all its changes stay in memory. The calling process must have its
own mount, network and PID namespaces, with which the machines end.
"""

import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from processes import ROOT, Failure, run

# These are paths inside the machines. All machines of a network see the same files in SHARED.
SHARED = Path("/run/guide-test")
CHECKOUT = Path("/src/evenkeel")
ADMIN_ADDRESS = "10.0.0.254"
# An overlay does not include the file systems that are mounted beneath it.
POSSIBLE_MOUNTS = ("/usr", "/var", "/opt", "/home", "/root")
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Network:
    def __init__(self, scratch: Path) -> None:
        self.scratch, self.shared = scratch, scratch / "shared"
        self.machines: list[Machine] = []
        run("mount", "-t", "tmpfs", "tmpfs", scratch)
        for name in ("commands", "machines"):
            (self.shared / name).mkdir(parents=True)
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "lan", "up", "type", "bridge")
        run("ip", "address", "add", f"{ADMIN_ADDRESS}/24", "dev", "lan")

    def save_logs(self, directory: Path) -> None:
        """Copies the commands with their outputs, and the logs of each machine's services."""
        shutil.copytree(self.shared / "commands", directory, dirs_exist_ok=True)
        for machine in self.machines:
            for log in machine.path("/run/services").glob("*.log"):
                shutil.copy(log, directory / f"{machine.address}-{log.name}")


class Machine:
    """The machine with ADMIN_ADDRESS shares the caller's network namespace."""

    def __init__(self, network: Network, address: str, env: Mapping[str, str], binds: Mapping[Path, Path]) -> None:
        """`binds` maps paths in the machine to the host's files and directories, which it can change."""
        self.address, self.env = address, env
        self.layers = network.scratch / address
        self.root = self.layers / "root"
        self.mount_files({SHARED: network.shared, **binds})
        namespaces = ["--mount", "--uts", *([] if address == ADMIN_ADDRESS else ["--net"])]
        # Unlike chroot, pivot_root lets the commands create namespaces of their own.
        boot = "pivot_root . mnt && umount --lazy /mnt && echo ready && exec sleep infinity"
        self.init = subprocess.Popen(["unshare", *namespaces, "sh", "-c", boot], cwd=self.root, stdout=subprocess.PIPE)
        if not (self.init.stdout and self.init.stdout.readline()):
            raise Failure(f"the machine {address} did not start")
        if address != ADMIN_ADDRESS:
            self.connect()
        (network.shared / "machines" / address).write_text(str(self.init.pid))
        network.machines.append(self)

    def path(self, inside: str | Path) -> Path:
        return self.root / Path(inside).relative_to("/")

    def mount(self, inside: str | Path, *arguments: str | Path, is_file: bool = False) -> None:
        point = self.path(inside)
        (point.parent if is_file else point).mkdir(parents=True, exist_ok=True)
        if is_file:
            point.touch()
        run("mount", *arguments, point)

    def overlay(self, inside: str | Path, lower: str | Path) -> None:
        upper, work = (self.layers / f"{kind}{str(inside).replace('/', '-')}" for kind in ("upper", "work"))
        upper.mkdir(parents=True)
        work.mkdir()
        self.mount(inside, "-t", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", "overlay")

    def mount_files(self, binds: Mapping[Path, Path]) -> None:
        for directory in ("/", *filter(os.path.ismount, POSSIBLE_MOUNTS)):
            self.overlay(directory, directory)
        self.overlay(CHECKOUT, ROOT)
        for directory in ("/dev", "/proc", "/sys"):
            self.mount(directory, "--rbind", directory)
        for empty in ("/tmp", "/run", "/dev/shm", CHECKOUT / "target"):
            self.mount(empty, "-t", "tmpfs", "tmpfs")
        for inside, source in binds.items():
            self.mount(inside, "--bind", source, is_file=source.is_file())
        (self.root / "etc/hosts").unlink(missing_ok=True)
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n")

    def connect(self) -> None:
        pid = str(self.init.pid)
        run("ip", "link", "add", f"to{pid}", "up", "master", "lan", "type", "veth", "peer", "eth0", "netns", pid)
        for step in ("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"):
            run(*self.command("ip", *step.split()))

    def command(self, *words: str) -> list[str]:
        variables = [f"{name}={value}" for name, value in self.env.items()]
        return ["nsenter", "--mount", "--uts", "--net", f"--target={self.init.pid}", "env", "-i", *variables, *words]
