"""Asks Prometheus what the panels of a Grafana dashboard would ask, and draws the answers in the dashboard's layout."""

import math
import re
import string

from matplotlib.figure import Figure
from matplotlib.ticker import MaxNLocator

from prometheus import JOB, WINDOW_S

VARIABLES = {"cluster": JOB, "job": JOB, "instance": ".*", "__rate_interval": f"{WINDOW_S}s"}
COLUMNS = 24
# Grafana's units: a factor, and what follows the number.
UNITS = {"none": (1, ""), "s": (1, " s"), "bytes": (2**-20, " MiB"), "percentunit": (100, " %")}


def targets(dashboard):
    return [target for row in dashboard.get("rows", [dashboard]) for one in row["panels"] for target in one["targets"]]


def lines(prometheus, target):
    """(legend, minutes, values) of each series."""
    for series in prometheus.history(string.Template(target["expr"]).substitute(VARIABLES)):
        legend = re.sub(r"{{(\w+)}}", lambda label: series["metric"].get(label[1], ""), target.get("legendFormat", ""))
        points = series["values"]
        yield legend, [(at - prometheus.began) / 60 for at, _ in points], [float(value) for _, value in points]


def without_data(prometheus, dashboard, may_be_zero):
    """The queries that never gave a number. After all causes 0 is none either: it is a metric that nobody feeds."""
    for target in targets(dashboard):
        values = (value for _, _, values in lines(prometheus, target) for value in values)
        if not any(math.isfinite(value) and (value or may_be_zero) for value in values):
            yield target["expr"]


def draw_stat(axes, series, field):
    factor, suffix = UNITS[field["unit"]]
    axes.set(xticks=[], yticks=[])
    for _, _, (*_, value) in series:
        passed = [step for step in field["thresholds"]["steps"] if step["value"] is None or step["value"] <= value]
        axes.text(0.5, 0.45, f"{value * factor:.0f}{suffix}", color=passed[-1]["color"], size=22, ha="center", va="center")


def draw_timeseries(axes, series, field):
    factor, suffix = UNITS[field["unit"]]
    for legend, minutes, values in series:
        axes.plot(minutes, [value * factor for value in values], label=legend, linewidth=1, clip_on=False)
    axes.set_ylim(field["min"], max(axes.get_ylim()[1], field["custom"].get("axisSoftMax", 0) * factor))
    axes.yaxis.set_major_locator(MaxNLocator(5, integer=field.get("decimals") == 0))
    axes.yaxis.set_major_formatter("{x:g}" + suffix)
    axes.xaxis.set_major_locator(MaxNLocator(5, integer=True))
    axes.xaxis.set_major_formatter("{x:g} min")
    axes.tick_params(labelsize=8)
    axes.spines[:].set_visible(False)
    axes.grid(color="0.9")
    if series:
        axes.legend(ncols=3, fontsize=7, frameon=False, loc="upper center", bbox_to_anchor=(0.5, -0.13))


def draw(prometheus, dashboard, path):
    rows = max(panel["gridPos"]["y"] + panel["gridPos"]["h"] for panel in dashboard["panels"])
    picture = Figure(figsize=(13, rows / 3))
    grid = picture.add_gridspec(rows, COLUMNS)
    for panel in dashboard["panels"]:
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        is_stat = panel["type"] == "stat"
        frame = (0.05, 0.1, 0.9, 0.6) if is_stat else (0.15, 0.28, 0.8, 0.6)
        axes = picture.add_subfigure(grid[y : y + height, x : x + width]).add_axes(frame)
        axes.set_title(panel["title"], size=10, loc="left")
        series = [line for target in panel["targets"] for line in lines(prometheus, target)]
        (draw_stat if is_stat else draw_timeseries)(axes, series, panel["fieldConfig"]["defaults"])
    picture.savefig(path)
