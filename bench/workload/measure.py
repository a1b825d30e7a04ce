"""Processor time and memory of queries, and whether Norn's answers are Prometheus's."""

import json
import math
import statistics
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from harness import client
from harness.command import print_head, print_row
from harness.systems import System

from .store import is_norn
from .suites import Query

PASS_DISTANCE_SECONDS = 30
# A query that takes a system longer than this is asked there only in the first and the last pass.
SLOW_MS = 2000
ROUNDING = 1e-9
# Of a suite with more queries, only the totals and the dearest queries are printed.
ROWS_MAX = 20
DEAREST = 10
IDLE_LOOKS = 3
IDLE_SECONDS = 1.5


@dataclass
class Result:
    """What one query cost, and how it was answered; all by the name of the system."""

    query: Query
    passes_ms: dict[str, list[float]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    differences: dict[str, str] = field(default_factory=dict)
    with_data: list[str] = field(default_factory=list)

    def ms(self, system: str) -> float:
        """Returns the median of the passes after the first."""
        return statistics.median(self.passes_ms[system][1:] or self.passes_ms[system])


def points(body: bytes) -> dict[tuple[str, object], float]:
    """Returns the values of an answer by series and time. A native histogram counts with its sum."""
    data = json.loads(body)["data"]
    if isinstance(data, list):
        return {(json.dumps(item, sort_keys=True), 0): 1 for item in data}
    found = {}
    for series in [{"metric": {}, "value": data["result"]}] if data["resultType"] == "scalar" else data["result"]:
        labels = json.dumps(series["metric"], sort_keys=True)
        samples = [series[key] for key in ("value", "histogram") if key in series]
        for at, value in samples + series.get("values", []) + series.get("histograms", []):
            found[labels, at] = float(value["sum"] if isinstance(value, dict) else value)
    return found


def difference(expected_body: bytes, found_body: bytes) -> str:
    """Describes how two answers differ by more than rounding; returns nothing if they do not."""
    if expected_body == found_body:
        return ""
    expected, found = points(expected_body), points(found_body)
    if unmatched := expected.keys() ^ found.keys():
        return f"{len(unmatched)} points are in only one answer, such as {min(unmatched)}"
    for key, value in expected.items():
        if not math.isclose(value, found[key], rel_tol=ROUNDING) and not (math.isnan(value) and math.isnan(found[key])):
            return f"{found[key]} instead of {value} for {key}"
    return ""


def idle_cores(systems: Sequence[System], seconds: float = IDLE_SECONDS) -> dict[str, float]:
    """Returns the least of several looks, so that a background job is not subtracted from the queries."""
    looks = []
    for _ in range(IDLE_LOOKS):
        before = [system.cpu() for system in systems]
        time.sleep(seconds)
        looks.append([(system.cpu() - earlier) / seconds for system, earlier in zip(systems, before)])
    return {system.name: min(cores) for system, cores in zip(systems, zip(*looks))}


def timed(system: System, url: str, idle: float) -> tuple[float, int, bytes]:
    """Returns the processor milliseconds, the status and the body of a request."""
    responses = []
    seconds = system.cost(lambda: responses.append(client.send(url)), idle)
    return max(seconds, 0) * 1000, *responses[0]


def run(
    queries: Sequence[Query], systems: Sequence[System], end: int, passes: int, parameters: Mapping[str, str]
) -> list[Result]:
    """Asks each system all queries in turn, several times and each time 30 s later. The last answers are compared."""
    results = [Result(query) for query in queries]
    idle = idle_cores(systems)
    expected: dict[int, bytes] = {}
    for passes_left in reversed(range(passes)):
        # Prometheus answers first.
        for system in sorted(systems, key=lambda system: system.name != "prometheus"):
            answers = {}
            for number, result in enumerate(results):
                earlier = result.passes_ms.setdefault(system.name, [])
                if passes_left and earlier and earlier[-1] > SLOW_MS:
                    continue
                url = result.query.url(system.url, end - passes_left * PASS_DISTANCE_SECONDS, parameters)
                ms, status, body = timed(system, url, idle[system.name])
                earlier.append(ms)
                if status != 200:
                    result.errors[system.name] = f"{status} {body[:300].decode(errors='replace')}"
                elif not passes_left:
                    answers[number] = body
            if system.name == "prometheus":
                expected = answers
            for number, body in answers.items():
                if b'"result":[]' not in body and b'"data":[]' not in body:
                    results[number].with_data.append(system.name)
                if is_norn(system.name) and number in expected and (text := difference(expected[number], body)):
                    results[number].differences[system.name] = text
    return results


class Table:
    """A column for each system, and one for each system of Norn divided by a peer."""

    def __init__(self, title: str, systems: Sequence[System], peer: str) -> None:
        self.names = [system.name for system in systems]
        self.peer = peer
        self.divided = [name for name in self.names if is_norn(name) and peer in self.names]
        print_head(title, *self.names, *(f"{name} / {peer}" for name in self.divided))

    def figures(self, title: str, figures: Mapping[str, float]) -> None:
        """Prints a row. A system without a figure has refused the query."""
        base = figures.get(self.peer)
        ratios = [figures[name] / base if base and name in figures else "" for name in self.divided]
        print_row(title, *(figures.get(name, "refused") for name in self.names), *ratios)

    def notes(self, title: str, notes: Mapping[str, object]) -> None:
        print_row(title, *(notes.get(name, "") for name in self.names), *("" for _ in self.divided))


def excess_ms(result: Result) -> float:
    """Returns how much more the dearest system of Norn takes than one VictoriaMetrics."""
    peer_ms = result.ms("victoria") if "victoria" in result.passes_ms else 0
    return max((result.ms(name) for name in result.passes_ms if is_norn(name)), default=0) - peer_ms


def report(suite: str, results: Sequence[Result], systems: Sequence[System]) -> bool:
    """Prints a suite's table; returns whether Norn gave all of Prometheus's answers."""
    table = Table(f"{suite}: processor ms", systems, "victoria")
    names = table.names
    shown = results
    if len(results) > ROWS_MAX:
        table.figures(f"**all {len(results)} queries**", {name: sum(result.ms(name) for result in results) for name in names})
        table.figures("the first pass", {name: sum(result.passes_ms[name][0] for result in results) for name in names})
        table.figures("the median query", {name: statistics.median(result.ms(name) for result in results) for name in names})
        shown = sorted(results, key=excess_ms, reverse=True)[:DEAREST]
    for result in shown:
        table.figures(f"`{result.query.name[-80:]}`", {name: result.ms(name) for name in names if name not in result.errors})
    if suite == "windows" and len(results) == 2:
        table.notes("three days / one hour", {name: results[1].ms(name) / max(results[0].ms(name), 0.001) for name in names})
    table.notes("answers with data", {name: sum(name in result.with_data for result in results) for name in names})
    if "prometheus" in names:
        differing = {name: sum(name in result.differences for result in results) for name in names if is_norn(name)}
        table.notes("answers that differ from Prometheus's", differing)
    print()
    is_right = True
    for result in results:
        for name, text in (result.errors | result.differences).items():
            print(f"- {name}, `{result.query.name}`: {text}")
            is_right &= not is_norn(name) or "prometheus" in result.errors
    return is_right


def memory(queries: Sequence[Query], systems: Sequence[System], end: int) -> None:
    """Prints by how much each query raises the resident memory of systems that have just started."""
    table = Table("peak memory added, MB", systems, "prometheus")
    for query in queries:
        added = {}
        for system in systems:
            system.restart()
        for system in systems:
            system.settle()
            system.forget_peak()
            before = system.megabytes("VmRSS")
            if client.send(query.url(system.url, end, {"nocache": "1"}))[0] == 200:
                added[system.name] = system.megabytes("VmHWM") - before
        table.figures(query.name, added)
