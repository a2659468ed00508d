"""A real Prometheus with etcd's rules and ours. Their times are shortened; thresholds and selectors stay as they are."""

import json
import re
import subprocess
import sys
import time
import urllib.parse

import yaml

from processes import ROOT, get, program, wait

ETCD = "go.etcd.io/etcd/v3@v3.7.3"
OURS = ROOT / "server/monitoring"
JOB = "etcd"
WINDOW_S = 15
FOR_S = 3


def etcds_mixin():
    """etcd's groups of rules and its dashboard: the one for Grafana 7, which has all queries and needs no library."""
    fetch = [program("go", "install Go"), "mod", "download", "-json", ETCD]
    module = json.loads(subprocess.run(fetch, stdout=subprocess.PIPE).stdout)
    if "Error" in module:
        sys.exit(f"etcd's rules cannot be fetched; look at GOPROXY: {module['Error']}")
    wanted = """local mixin = (import 'mixin.libsonnet') + {_config+: {grafana7x: true}};
        [mixin.prometheusAlerts.groups, mixin.grafanaDashboards['etcd.json']]"""
    render = [program("jsonnet", "apt install jsonnet"), "-J", f"{module['Dir']}/contrib/mixin", "-e", wanted]
    return json.loads(subprocess.check_output(render))


def our_rules():
    check = [program("promtool", "apt install prometheus"), "check", "rules", "--lint-fatal", OURS / "alerts.yaml"]
    subprocess.run(check, check=True)
    subprocess.run([check[0], "test", "rules", OURS / "backup-alerts.test.yaml"], check=True)
    return yaml.safe_load((OURS / "alerts.yaml").read_text())["groups"]


def shortened(rule):
    expression = re.sub(r"\[\d+[smhd](:\w+)?]", lambda old: f"[{WINDOW_S}s{':1s' if old[1] else ''}]", rule["expr"])
    # The prediction of growth looks as far ahead as back.
    expression = expression.replace("4*60*60", str(WINDOW_S))
    return rule | {"expr": expression, "for": f"{FOR_S if 'for' in rule else 0}s"}


def identity(name, labels):
    """etcd has some rules twice, with two thresholds."""
    return name, labels["severity"]


class Prometheus:
    def __init__(self, site, members, groups):
        self.rules = [identity(rule["alert"], rule["labels"]) for group in groups for rule in group["rules"]]
        groups = [group | {"rules": [shortened(rule) for rule in group["rules"]]} for group in groups]
        (site.out / "rules.yaml").write_text(yaml.dump({"groups": groups}))
        targets = [{"targets": [member.metrics_address], "labels": {"instance": member.name}} for member in members]
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(site.out / "rules.yaml")],
            "scrape_configs": [{"job_name": JOB, "static_configs": targets}],
        }
        (site.scratch / "prometheus.yaml").write_text(yaml.dump(config))
        self.address = f"127.0.0.1:{site.port()}"
        flags = "--config.file=prometheus.yaml", "--storage.tsdb.path=series", f"--web.listen-address={self.address}"
        site.start("prometheus", [program("prometheus", "apt install prometheus"), *flags])
        wait("a whole window is scraped", lambda: self.now(f"sum(up offset {WINDOW_S}s) == {len(members)}"))
        self.began = time.time()

    def _ask(self, path, **parameters):
        return json.loads(get(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def now(self, query):
        return self._ask("query", query=query)["result"]

    def history(self, query):
        return self._ask("query_range", query=query, start=self.began, end=time.time(), step=1)["result"]

    def firing(self):
        alerts = [alert["labels"] for alert in self._ask("alerts")["alerts"] if alert["state"] == "firing"]
        return {identity(labels["alertname"], labels) for labels in alerts}

    def are_silent(self, rules):
        """Not even pending for a while in which all were scraped: a series that has vanished clears nothing."""
        alerts = [series["metric"] for series in self.now(f"last_over_time(ALERTS[{FOR_S}s])")]
        active = {identity(labels["alertname"], labels) for labels in alerts}
        return active.isdisjoint(rules) and not self.now(f"min_over_time(up[{FOR_S}s]) == 0")
