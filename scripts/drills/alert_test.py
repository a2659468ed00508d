"""Brings about the cause of each alert, etcd's and ours, on three members that a real Prometheus scrapes.

Each must be silent before, fire, and clear when the cause is gone. Then every query of etcd's dashboard and of ours
must have given data, and ours is drawn. Takes about six minutes.

Needs prometheus, promtool and jsonnet (Debian: prometheus, jsonnet), Go to fetch etcd's rules, and a C compiler.
"""

import argparse
import contextlib
import json
import sys
import time
from pathlib import Path

import dashboards
from causes import CANNOT_FIRE, CAUSES
from cluster import Cluster
from processes import ROOT, NeverHappened, Site, server, wait
from prometheus import OURS, Prometheus, etcds_mixin, our_rules

ROW = "{:36}{:10}{:27}{:8}{:8}{}"
NEVER = "NEVER"


def times(rules, holds):
    """For each rule, after how long `holds` was first true of it."""
    began, took = time.monotonic(), {}

    def all_held():
        took.update({rule: f"{time.monotonic() - began:.0f} s" for rule in rules if rule not in took and holds(rule)})
        return len(took) == len(rules)

    with contextlib.suppress(NeverHappened):
        wait("all rules", all_held)
    return {rule: took.get(rule, NEVER) for rule in rules}


def drill(name, cluster, prometheus):
    """Prints a row for each alert of this cause, and yields what went wrong."""
    harm, alerts = CAUSES[name]
    rules = [rule for rule in prometheus.rules if rule[0] in alerts]
    silent = times(rules, lambda rule: prometheus.are_silent([rule]))
    with harm(cluster):
        fired = times(rules, lambda rule: rule in prometheus.firing())
    cleared = times(rules, lambda rule: prometheus.are_silent([rule]))
    for rule in rules:
        print(ROW.format(*rule, name, "ACTIVE" if silent[rule] == NEVER else "silent", fired[rule], cleared[rule]))
        if NEVER in (silent[rule], fired[rule], cleared[rule]):
            yield f"{rule[0]} does not follow {name}"
    for member in cluster.members:
        member.wait_ready()


def run(site, binary, names):
    """Yields what went wrong."""
    groups, etcds_dashboard = etcds_mixin()
    groups += our_rules()
    cluster = Cluster(site, binary)
    prometheus = Prometheus(site, cluster.members, groups)
    known = {alert for _, alerts in CAUSES.values() for alert in alerts} | set(CANNOT_FIRE)
    for alert in known ^ {alert for alert, _ in prometheus.rules}:
        yield f"{alert} needs both a rule and a cause in scripts/drills/causes.py"

    print(ROW.format("alert", "severity", "cause", "before", "fired", "cleared"))
    for name in names or CAUSES:
        yield from drill(name, cluster, prometheus)
    for alert, reason in CANNOT_FIRE.items():
        print(f"{alert:36}cannot fire: {reason}")
        if prometheus.history(f'ALERTS{{alertname="{alert}"}}'):
            yield f"{alert} was active after all"
    wait("all alerts are silent at once", lambda: prometheus.are_silent(prometheus.rules))

    ours = json.loads((OURS / "dashboard.json").read_text())
    for dashboard in etcds_dashboard, ours:
        empty = list(dashboards.without_data(prometheus, dashboard, may_be_zero=bool(names)))
        queries = len(dashboards.targets(dashboard))
        print(f"dashboard {dashboard['title']}: {queries - len(empty)} of {queries} queries give data")
        yield from (f"no data for {query}" for query in empty)
    dashboards.draw(prometheus, ours, site.out / "dashboard.png")
    print(f"its picture, the rules as they ran and the logs are in {site.out}")


def main():
    parser = argparse.ArgumentParser("scripts/alert-test", None, __doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("causes", nargs="*", metavar="CAUSE", help="only some of:\n" + "\n".join(CAUSES))
    parser.add_argument("--server", help="default: a release build of this tree")
    parser.add_argument("--out", type=Path, default=ROOT / "target/alert-test", help="default: target/alert-test")
    options = parser.parse_args()
    for name in set(options.causes) - set(CAUSES):
        parser.error(f"there is no cause {name}: --help lists them")
    faults = []
    with Site(options.out) as site:
        try:
            faults.extend(run(site, server(options.server), options.causes))
        except NeverHappened as error:
            faults.append(f"{error}: see the logs in {site.out}")
    if faults:
        sys.exit("\n".join(f"FAILED: {fault}" for fault in faults))


if __name__ == "__main__":
    main()
