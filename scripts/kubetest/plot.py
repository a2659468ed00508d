"""Draws the samples of one or more kubemark runs as an SVG image."""

import itertools
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from html import escape

from kubetest.monitor import Sample

COLORS = ("#0969da", "#bc4c00")
WIDTH, HEIGHT, LEFT, TOP, GAP = 370, 150, 60, 60, 70
PANELS: dict[str, Callable[[Sample, Sample], float]] = {
    "Running pods": lambda _, now: now.pods,
    "Slowest probe write through kube-apiserver, ms": lambda _, now: now.slowest_write_ms,
    "Store CPU, all members, % of a core": lambda before, now: (
        100 * (now.store_cpu_s - before.store_cpu_s) / (now.seconds - before.seconds)
    ),
    "Resident memory of the largest member, MiB": lambda _, now: now.store_mib,
}


@dataclass
class Timeline:
    label: str
    leader_killed_s: float
    samples: list[Sample]


def ticks(highest: float) -> list[float]:
    """Returns up to six round values from zero to at least `highest`."""
    highest = max(highest, 5)
    magnitude = 10.0 ** math.floor(math.log10(highest / 5))
    step = next(factor * magnitude for factor in (1, 2, 5, 10) if 5 * factor * magnitude >= highest)
    return [step * n for n in range(math.ceil(highest / step) + 1)]


def text(x: float, y: float, content: str, anchor: str = "start", color: str = "#333") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{color}">{escape(content)}</text>'


def panel(title: str, timelines: Sequence[Timeline]) -> str:
    curves = [[(b.seconds, PANELS[title](a, b)) for a, b in itertools.pairwise(t.samples)] for t in timelines]
    xs, ys = (ticks(max(point[axis] for curve in curves for point in curve)) for axis in (0, 1))
    parts = [text(0, -12, title)]
    parts += [text(WIDTH * x / xs[-1], HEIGHT + 16, f"{x:.0f} s", "middle") for x in xs]
    for value in ys:
        y = HEIGHT * (1 - value / ys[-1])
        parts += [f'<path d="M0 {y:.0f}h{WIDTH}" stroke="#ddd"/>', text(-6, y + 4, f"{value:,.0f}", "end")]
    for timeline, curve, color in zip(timelines, curves, COLORS):
        points = " ".join(f"{WIDTH * x / xs[-1]:.1f},{HEIGHT * (1 - y / ys[-1]):.1f}" for x, y in curve)
        killed = WIDTH * timeline.leader_killed_s / xs[-1]
        parts.append(f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="1.3"/>')
        parts.append(f'<path d="M{killed:.0f} 0v{HEIGHT}" stroke="{color}" stroke-dasharray="2 4"/>')
    return "\n".join(parts)


def svg(timelines: Sequence[Timeline]) -> str:
    parts = [text(LEFT + 280 * n, 20, timeline.label, color=COLORS[n]) for n, timeline in enumerate(timelines)]
    parts.append(text(LEFT + 2 * WIDTH + GAP, 20, "Dotted line: the leader is killed", "end"))
    for n, title in enumerate(PANELS):
        x, y = LEFT + n % 2 * (WIDTH + GAP), TOP + n // 2 * (HEIGHT + GAP)
        parts.append(f'<g transform="translate({x} {y})">{panel(title, timelines)}</g>')
    box = f"0 0 {LEFT + 2 * WIDTH + GAP + 30} {TOP + 2 * HEIGHT + GAP + 30}"
    start = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{box}" font-family="sans-serif" font-size="12">'
    return "\n".join([start, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
