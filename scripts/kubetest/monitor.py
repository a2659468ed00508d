"""Records resource usage, metrics and the latency of probe requests during a kubemark run."""

import contextlib
import itertools
import os
import threading
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path

from processes import CALL_TIMEOUT_S

from kubetest.control_plane import ControlPlane
from kubetest.metrics import Metrics

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
WRITE_INTERVAL_S = 0.25
LIST_INTERVAL_S = 5
PROBES = "/api/v1/namespaces/default/configmaps"


@dataclass
class Sample:
    seconds: float
    pods: int
    store_cpu_s: float
    store_mib: float
    slowest_write_ms: float


@dataclass
class Phase:
    """The durations and the increases of all counters in one phase."""

    name: str
    seconds: float
    store_cpu_s: float
    api: Metrics
    store: Metrics


def usage(pid: int) -> tuple[float, float]:
    """Returns the CPU time of a process in seconds, and its resident memory in MiB."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_S, int(fields[21]) * PAGE_BYTES / 2**20


def machine_cpu_s() -> float:
    """Returns the CPU time of all processes, without interrupt handling."""
    return sum(map(int, Path("/proc/stat").read_text().split()[1:4])) / TICKS_PER_S


class Monitor:
    def __init__(self, plane: ControlPlane) -> None:
        self.plane = plane
        self.samples: list[Sample] = []
        self.phases: list[Phase] = []
        self.writes_ms: list[float] = []
        self.sampled_writes = 0
        self.failed_probes: list[str] = []
        # These keep the last values of each process ID, so that a killed member still counts in the totals.
        self.member_cpu_s: dict[int, float] = {}
        self.member_metrics: dict[int, str] = {}
        self.started = time.monotonic()
        self.initial_cpu_s = self.cpu_s()
        self.stopped = threading.Event()
        plane.case.callback(self.stopped.set)
        plane.api.send("POST", PROBES, {"metadata": {"name": "probe"}})
        for probe in (self.probe_writes, self.probe_lists):
            threading.Thread(target=probe, daemon=True).start()

    def elapsed(self) -> float:
        return time.monotonic() - self.started

    def probe(self, method: str, path: str, body: object = None) -> None:
        try:
            with self.plane.api.open(method, path, body, "application/vnd.kubernetes.protobuf") as response:
                response.read()
        except (OSError, HTTPException) as error:
            self.failed_probes.append(f"at {self.elapsed():.0f} s: {error}")

    def probe_writes(self) -> None:
        for number in itertools.count():
            if self.stopped.wait(WRITE_INTERVAL_S):
                return
            start = time.monotonic()
            self.probe("PATCH", f"{PROBES}/probe", {"data": {"number": str(number)}})
            self.writes_ms.append(1000 * (time.monotonic() - start))

    def probe_lists(self) -> None:
        while not self.stopped.wait(LIST_INTERVAL_S):
            self.probe("GET", "/api/v1/namespaces/team-0/pods?limit=500")

    def cpu_s(self) -> dict[str, float]:
        """Returns the cumulative CPU time of each component, and of all other processes on the machine."""
        self.member_cpu_s |= {member.pid: usage(member.pid)[0] for member in self.plane.case.members.values()}
        times = {name: usage(process.pid)[0] for name, process in self.plane.processes.items()}
        times |= {"store": sum(self.member_cpu_s.values()), "this script": time.process_time()}
        return times | {"other processes": machine_cpu_s() - sum(times.values())}

    def sample(self, pods: int) -> None:
        memory = max(usage(member.pid)[1] for member in self.plane.case.members.values())
        writes = self.writes_ms[self.sampled_writes :]
        self.sampled_writes += len(writes)
        self.samples.append(Sample(self.elapsed(), pods, self.cpu_s()["store"], memory, max(writes, default=0)))

    def store_metrics(self) -> Metrics:
        for port, member in self.plane.case.members.items():
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=CALL_TIMEOUT_S) as response:
                self.member_metrics[member.pid] = response.read().decode()
        return Metrics.parse(self.member_metrics.values())

    def api_metrics(self) -> Metrics:
        return Metrics.parse([self.plane.api.metrics()])

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        print(f"{self.elapsed():5.0f} s  Phase: {name}", flush=True)
        api, store, start, cpu = self.api_metrics(), self.store_metrics(), self.elapsed(), self.cpu_s()["store"]
        yield
        api, store = self.api_metrics() - api, self.store_metrics() - store
        self.phases.append(Phase(name, self.elapsed() - start, self.cpu_s()["store"] - cpu, api, store))
