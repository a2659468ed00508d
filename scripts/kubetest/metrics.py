"""Parses and aggregates metrics in the Prometheus text format."""

import math
import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

Series = tuple[str, frozenset[tuple[str, str]]]


@dataclass
class Metrics:
    values: dict[Series, float]

    @classmethod
    def parse(cls, texts: Iterable[str]) -> Metrics:
        """Returns the sum of the metrics in `texts`."""
        values: dict[Series, float] = defaultdict(float)
        for text in texts:
            for name, labels, value in re.findall(r"^(\w+)(\{.*\})? (\S+)$", text, re.MULTILINE):
                values[name, frozenset(re.findall(r'(\w+)="([^"]*)"', labels))] += float(value)
        return cls(values)

    def __sub__(self, earlier: Metrics) -> Metrics:
        return Metrics({series: value - earlier.values.get(series, 0) for series, value in self.values.items()})

    def sum_by(self, name: str, *labels: str, **patterns: str) -> dict[tuple[str, ...], float]:
        """Sums the series whose labels match the regular expressions in `patterns`, grouped by `labels`."""
        sums: dict[tuple[str, ...], float] = defaultdict(float)
        for (other, pairs), value in self.values.items():
            if other == name:
                found = dict(pairs)
                if all(re.fullmatch(pattern, found.get(label, "")) for label, pattern in patterns.items()):
                    sums[tuple(found.get(label, "") for label in labels)] += value
        return sums

    def total(self, name: str, **patterns: str) -> float:
        return sum(self.sum_by(name, **patterns).values())

    def quantile(self, fraction: float, histogram: str, **patterns: str) -> float:
        """Interpolates within a bucket, as Prometheus does. The result is NaN if there are no observations."""
        buckets = sorted((float(le), n) for (le,), n in self.sum_by(f"{histogram}_bucket", "le", **patterns).items())
        lower, below = 0.0, 0.0
        for upper, count in buckets:
            rank = fraction * buckets[-1][1]
            if count >= rank > 0:
                return upper if math.isinf(upper) else lower + (upper - lower) * (rank - below) / (count - below)
            lower, below = upper, count
        return math.nan
