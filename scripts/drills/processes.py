"""Real processes on loopback: members, and what stands around them. All end with the `Site` that started them."""

import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATIENCE_S = 90
CALL_S = 10
POLL_S = 0.5
# Below those that the kernel hands out: the port of a member that is down must not become some connection's.
PORTS = range(12000, 20000)

_direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class NeverHappened(Exception):
    """What was waited for."""


def wait(what, condition, patience_s=PATIENCE_S):
    """The first true value of `condition`. A server that does not answer yet counts as false."""
    deadline = time.monotonic() + patience_s
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if value := condition():
                return value
        time.sleep(POLL_S)
    raise NeverHappened(f"not within {patience_s} s: {what}")


def get(url):
    with _direct.open(url, timeout=CALL_S) as answer:
        return answer.read().decode()


def program(name, advice):
    return os.path.abspath(shutil.which(name) or sys.exit(f"{name} is missing: {advice}"))


def server(path):
    """The server at `path`, or else a release build of this tree."""
    if path is None:
        subprocess.run(["cargo", "build", "--release", "-p", "evenkeel"], cwd=ROOT, check=True)
    return program(path or ROOT / "target/release/evenkeel", "name a build of Evenkeel with --server")


class Site(contextlib.ExitStack):
    """One run. `out` stays, with the log of every process; `scratch` goes."""

    def __init__(self, out):
        super().__init__()
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
        self.out = out.resolve()
        self.out.mkdir(parents=True, exist_ok=True)
        self.scratch = Path(self.enter_context(tempfile.TemporaryDirectory(dir=self.out)))
        self._ports = iter(random.sample(PORTS, len(PORTS)))
        self._logs = {}

    def port(self):
        for port in self._ports:
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.bind(("127.0.0.1", port))
                return port
        sys.exit(f"no port from {PORTS.start} to {PORTS.stop} is free: end what holds them")

    def start(self, name, command, env=None):
        if name not in self._logs:
            self._logs[name] = self.enter_context(open(self.out / f"{name}.log", "w"))
        log = self._logs[name]
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("ETCD_")}
        process = subprocess.Popen(command, cwd=self.scratch, env=inherited | (env or {}), stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)
        return process


class Member:
    """One server. The others reach it at `advertised_port`, which may be a proxy's."""

    def __init__(self, site, name):
        self.site, self.name, self.data = site, name, site.scratch / name
        self.address, self.metrics_address = f"127.0.0.1:{site.port()}", f"127.0.0.1:{site.port()}"
        self.peer_port = self.advertised_port = site.port()
        self.command, self.env, self.process = [], {}, None

    def start(self, *flags):
        self.process = self.site.start(self.name, [*self.command, *flags], self.env)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        self.process.wait(PATIENCE_S)

    def expect_alive(self):
        if self.process.poll() is not None:
            sys.exit(f"{self.name} has ended with {self.process.returncode}: see {self.site.out / self.name}.log")

    def wait_ready(self):
        def is_ready():
            self.expect_alive()
            return get(f"http://{self.metrics_address}/readyz")

        wait(f"{self.name} is ready", is_ready)

    def metrics(self):
        """Values by series, spelt as in /metrics."""
        lines = get(f"http://{self.metrics_address}/metrics").splitlines()
        return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines if line[0] != "#")}


def found(members, binary, *flags):
    """Starts `members` as a new cluster, and waits until it serves."""
    everybody = ",".join(f"{member.name}=http://127.0.0.1:{member.advertised_port}" for member in members)
    for member in members:
        member.command = [
            binary,
            f"--name={member.name}",
            f"--data-dir={member.data}",
            f"--listen-client-urls=http://{member.address}",
            f"--advertise-client-urls=http://{member.address}",
            f"--listen-metrics-urls=http://{member.metrics_address}",
            f"--listen-peer-urls=http://127.0.0.1:{member.peer_port}",
            f"--initial-advertise-peer-urls=http://127.0.0.1:{member.advertised_port}",
            f"--initial-cluster={everybody}",
            *flags,
        ]
        member.start()
    for member in members:
        member.wait_ready()
