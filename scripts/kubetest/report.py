"""Formats the results of a kubemark run, and the shape of its store traffic, as Markdown."""

import base64
import math
import statistics
from collections import defaultdict
from collections.abc import Iterable, Sequence

from processes import call, encoded

from kubetest.metrics import Metrics
from kubetest.monitor import Monitor, Phase

API_LATENCY = "apiserver_request_duration_seconds"
STORE_LATENCY = "etcd_request_duration_seconds"
STORE_WRITES = "create|update|delete"
# Kubernetes' objectives for the 99th percentile, which apply to each pair of a resource and a verb.
OBJECTIVES_S = {
    "Mutating API calls": (1, {"verb": "POST|PUT|PATCH|APPLY|DELETE", "resource": ".+"}),
    "Read-only API calls, one object": (1, {"verb": "GET", "resource": ".+"}),
    "Read-only API calls, lists": (30, {"verb": "LIST", "resource": ".+"}),
}
STARTUP_OBJECTIVE_S = 5
KEYS_PER_PAGE = 5000
SAMPLED_VALUES = 100
# The traffic tables leave out resources with fewer objects or requests than this.
MINIMUM_COUNT = 10


def table(header: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    def cell(value: object) -> str:
        if isinstance(value, float):
            return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
        return f"{value:,}" if isinstance(value, int) else str(value)

    return "".join(f"| {' | '.join(map(cell, row))} |\n" for row in (header, ["---"] * len(header), *rows))


def percentile(values: Iterable[float], fraction: float) -> float:
    ordered = sorted(values)
    return ordered[math.ceil(fraction * len(ordered)) - 1]


def latencies(api: Metrics, startup_s: Sequence[float]) -> str:
    def row(name: str, histogram: str, patterns: dict[str, str]) -> list[object]:
        quantiles = [1000 * api.quantile(fraction, histogram, **patterns) for fraction in (0.5, 0.99)]
        return [name, int(api.total(f"{histogram}_count", **patterns)), *quantiles]

    def verdict(seconds: float, objective: int) -> str:
        return f"{objective} s: {'met' if seconds <= objective else 'MISSED'}"

    rows = []
    for name, (objective, patterns) in OBJECTIVES_S.items():
        calls = api.sum_by(f"{API_LATENCY}_count", "verb", "resource", "subresource", **patterns)
        worst, which = max(
            (
                (api.quantile(0.99, API_LATENCY, verb=v, resource=r, subresource=s), f"{v} {r}/{s}".rstrip("/"))
                for (v, r, s), count in calls.items()
                if count
            ),
            default=(math.nan, "no calls"),
        )
        rows.append([*row(name, API_LATENCY, patterns), f"{1000 * worst:,.0f} ({which})", verdict(worst, objective)])
    median, tail = percentile(startup_s, 0.5), percentile(startup_s, 0.99)
    rows.append(["Pod startup", len(startup_s), 1000 * median, 1000 * tail, "", verdict(tail, STARTUP_OBJECTIVE_S)])
    for name, operations in (("Store writes", STORE_WRITES), ("Store reads", "get|list.*")):
        rows.append([*row(name, STORE_LATENCY, {"operation": operations}), "", ""])
    return table(["Latency", "Count", "p50, ms", "p99, ms", "Worst p99 of a call type, ms", "Objective"], rows)


def resources(monitor: Monitor) -> str:
    phases = [
        (p.name, p.seconds, p.api.total(f"{STORE_LATENCY}_count") / p.seconds, p.store_cpu_s) for p in monitor.phases
    ]
    used = {name: max(0.0, total - monitor.initial_cpu_s[name]) for name, total in monitor.cpu_s().items()}
    shares = [(name, seconds, f"{seconds / sum(used.values()):.0%}") for name, seconds in used.items()]
    return (
        table(["Phase", "Duration, s", "Store requests/s", "CPU time of all members, s"], phases)
        + f"\n{table(['Process', 'CPU time, s', 'Share'], shares)}\n"
        + f"Peak resident memory of a member: {max(sample.store_mib for sample in monitor.samples):,.0f} MiB\n"
    )


def stored_objects(port: int, nodes: int) -> str:
    """Scans all keys, and samples the values of each resource at even intervals."""
    groups: dict[str, list[str]] = defaultdict(list)
    request = {"key": encoded("/registry/"), "range_end": encoded("/registry0"), "keys_only": True}
    while page := call(port, "/v3/kv/range", request | {"limit": KEYS_PER_PAGE}).get("kvs"):
        for entry in page:
            key = base64.b64decode(entry["key"]).decode()
            groups[key.split("/")[2]].append(key)
        request["key"] = encoded(key + "\0")
    rows = []
    for keys in sorted(groups.values(), key=len, reverse=True):
        sample = keys[:: math.ceil(len(keys) / SAMPLED_VALUES)] if len(keys) >= MINIMUM_COUNT else []
        if found := [kv for key in sample for kv in call(port, "/v3/kv/range", {"key": encoded(key)}).get("kvs", [])]:
            sizes = [len(base64.b64decode(kv["value"])) for kv in found]
            versions = statistics.fmean(int(kv["version"]) for kv in found)
            leased = f"{statistics.fmean('lease' in kv for kv in found):.0%}"
            counts = (len(keys), len(keys) / nodes, statistics.fmean(sizes), max(sizes))
            rows.append((f"`{keys[len(keys) // 2]}`", *counts, versions, leased))
    header = ["Example key", "Objects", "Per node", "Mean bytes", "Largest bytes", "Writes per key", "With a lease"]
    return table(header, rows)


def watches(api: Metrics, store: Metrics) -> str:
    clients = api.sum_by("apiserver_longrunning_requests", "resource", verb="WATCH")
    busiest = ", ".join(f"{name} {clients.get((name,), 0):.0f}" for name in ("pods", "nodes", "leases", "events"))
    return (
        f"The store has {store.total('etcd_debugging_mvcc_watcher_total'):.0f} watchers on "
        f"{store.total('etcd_debugging_mvcc_watch_stream_total'):.0f} streams. kube-apiserver serves "
        f"{sum(clients.values()):.0f} watches ({busiest}).\n"
    )


def traffic(phase: Phase, nodes: int) -> str:
    def rate(resource: str, operations: str) -> float:
        return phase.api.total(f"{STORE_LATENCY}_count", resource=resource, operation=operations) / phase.seconds

    rows = []
    requests = phase.api.sum_by(f"{STORE_LATENCY}_count", "resource")
    for (name,), count in sorted(requests.items(), key=lambda item: -item[1]):
        if count >= MINIMUM_COUNT:
            rates = [rate(name, operations) for operations in ("create", "update", "delete", "get", "list.*")]
            events = phase.api.total("apiserver_storage_events_received_total", resource=name) / phase.seconds
            rows.append((name, *rates, events, rate(name, STORE_WRITES) / nodes))
    header = ["Resource", "Creates/s", "Updates/s", "Deletes/s", "Gets/s", "Lists/s", "Watch events/s", "Writes/s/node"]
    methods = sorted(phase.store.sum_by("grpc_server_started_total", "grpc_method").items())
    calls = ", ".join(f"{method} {count / phase.seconds:.2f}" for (method,), count in methods if count > 0)
    return f"### {phase.name}, {phase.seconds:.0f} s\n\n{table(header, rows)}\ngRPC calls per second: {calls}\n"
