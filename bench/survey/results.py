"""What a row cost each system, and the table of all rows."""

import dataclasses
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.command import print_head, print_row
from workload.store import BEFORE

LAYOUTS = ["standalone", "cluster", "hub"]
# Norn's command line, where it needs no server. It is counted with the standalone.
COMMAND = "command"


def is_peer(name: str) -> bool:
    return name.removesuffix(BEFORE) not in [*LAYOUTS, COMMAND]


@dataclasses.dataclass
class Measurement:
    """One row at one size. Costs and failures are by the name of the system."""

    row: str
    size: str
    costs_ms: dict[str, float] = dataclasses.field(default_factory=dict)
    failures: dict[str, str] = dataclasses.field(default_factory=dict)


class Line(NamedTuple):
    """One layout of Norn in a measurement."""

    measurement: Measurement
    layout: str
    peer: str

    def divide_by(self, other: str) -> float | None:
        costs = self.measurement.costs_ms
        return costs[self.layout] / costs[other] if other in costs else None

    def list_cells(self) -> list[object]:
        costs = self.measurement.costs_ms
        before = self.layout + BEFORE
        own = [self.measurement.row, self.measurement.size, self.layout, costs[self.layout]]
        others = [self.peer or "none", costs.get(self.peer), costs.get(before), self.divide_by(before)]
        cells = [self.divide_by(self.peer), *own, *others, "FAILED" if self.measurement.failures else None]
        return ["" if cell is None else cell for cell in cells]


def list_lines(measurement: Measurement) -> Iterator[Line]:
    costs = measurement.costs_ms
    peer = min(filter(is_peer, costs), key=costs.__getitem__, default="")
    for layout in [*LAYOUTS, COMMAND]:
        if layout in costs:
            yield Line(measurement, layout, peer)


def print_counts(title: str, lines: Sequence[Line]) -> None:
    ratios = [ratio for line in lines if (ratio := line.divide_by(line.peer)) is not None]
    above = [sum(ratio > limit for ratio in ratios) for limit in (1, 0.5)]
    print_row(title, len(ratios), *above, len(lines) - len(ratios))


def print_report(measurements: Sequence[Measurement], seed: int) -> None:
    lines = [line for measurement in measurements for line in list_lines(measurement)]
    lines.sort(key=lambda line: line.divide_by(line.peer) or -math.inf, reverse=True)
    titles = ["processor ms", "best peer", "its ms", "last release's ms", "against it", "check"]
    print_head("against the best peer", f"row, with seed {seed}", "size", "layout", *titles)
    for line in lines:
        print_row(*line.list_cells())
    if failed := [measurement for measurement in measurements if measurement.failures]:
        print_head("failed row", "size", "system", "reason")
        for measurement in failed:
            for name, reason in measurement.failures.items():
                print_row(measurement.row, measurement.size, name, reason)
    print_head("rows", "with a peer", "above the best peer", "above half of it", "without a peer")
    print_counts("all", lines)
    for layout in "hub", "cluster":
        print_counts(layout, [line for line in lines if line.layout == layout])
    print_counts("standalone and command line", [line for line in lines if line.layout in ("standalone", COMMAND)])
