#!/usr/bin/env python3
"""Measures what people wait for over a month: first openings, refreshes, and reads of a bucket with S3's latency.

    bench/long_ranges.py DIR --peers PEERS --before OTHER-NORN
    bench/long_ranges.py DIR --peers PEERS --before OTHER-NORN --containers 10000 --counters 10000 --life-hours 6
    bench/long_ranges.py DIR --peers PEERS --before OTHER-NORN --retention-days 90    # blocks of a day

It loads the systems that DIR does not have yet, and then measures. DIR keeps the size of its history, so later runs need not repeat
those flags. To load a system again, remove its subdirectory. A count of 0 leaves out a metric and its queries.

The exit status is 1 if this build refuses a query, if its answers are not those of the other build, or if a process passes the
chart's memory limit. bench/METHODS.md has the method. It needs rustc, and the packages of bench/requirements.txt.
"""

import argparse
import dataclasses
import json
import math
import os
import re
import shutil
import signal
import statistics
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from harness import client, systems
from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.slow_bucket import SlowBucket, count_round_trips
from harness.systems import System
from workload import measure
from workload.chart import read_memory_limits, report_memory
from workload.history import SHARDS, History, Shape, load_cluster, load_victoria
from workload.store import BEFORE
from workload.suites import DAY, HOUR, Query

NORN = "cluster"
EARLIER = NORN + BEFORE
VICTORIA = "victoria"
NAMES = [VICTORIA, EARLIER, NORN]
# Each system keeps its ports, since a stored cluster first looks for its members at their last addresses.
PORTS_PER_SYSTEM = 30
# The history may have begun this long ago.
RETENTION_DAYS_MIN = 50
# As for VictoriaMetrics. By default a selector may have a million, and 10,000 containers that live six hours have more in a month.
SERIES_LIMIT = "--query.max-series=2000000"
# With fewer series, a shard may have none.
SERIES_MIN = 48
REFRESH_SECONDS = 60
# The heads have an hour and a half beyond the blocks, so all queries reach into them.
REFRESHES_MAX = 60
IDLE_SECONDS = 0.5
TOLERANCE = 1e-12
WAIT_SECONDS_MAX = 3600

MEMORY = "container_memory_working_set_bytes"
# The steps are Grafana's for these ranges, and its $__rate_interval is a scrape interval longer.
WEEK_STEP = 600
MONTH_STEP = 1800


def list_narrow_queries(shape: Shape, pod: str) -> list[Query]:
    """Each reads other series or times, so that none finds the pages of an earlier one in a cache."""
    requests = f'sum by (code) (rate(http_requests_total{{job="app-1"}}[{MONTH_STEP + shape.interval_seconds}s]))'
    errors, every = (f'sum(rate(http_requests_total{{job="app-5"{code}}}[4d]))' for code in (',code="500"', ""))
    by_count = [
        (shape.counters, Query("one service's requests over 30 days", requests, 30 * DAY, MONTH_STEP)),
        (shape.counters, Query("one service's burn rate over 25 days", f"{errors} / {every}", 25 * DAY, MONTH_STEP)),
        (shape.containers, Query("one pod's memory over 30 days", f'{MEMORY}{{pod="{pod}"}}', 30 * DAY, MONTH_STEP)),
        (shape.containers, Query("all memory, an hour of a past day", f"sum by (namespace) ({MEMORY} offset 10d)", HOUR)),
    ]
    return [query for count, query in by_count if count]


def find_pod(system: System, end: int) -> str:
    """Returns a pod that runs at the end of the history."""
    found = system.ask("query", query=f'{MEMORY}{{container="app-1"}}', time=end)["result"]
    return min((str(series["metric"]["pod"]) for series in found), default="")


def list_wide_queries(shape: Shape) -> list[Query]:
    rates = f"rate(http_request_duration_seconds_bucket[{WEEK_STEP + shape.interval_seconds}s])"
    by_count = [
        (shape.counters, "availability over 30 days", "sum by (code) (increase(http_requests_total[30d]))", 0),
        (shape.containers, "maximum memory over 30 days", f"max by (namespace) (max_over_time({MEMORY}[30d]))", 0),
        (shape.counters, "the graph of an error budget", "sum(increase(http_requests_total[7d]))", 7),
        (shape.containers, "the graph of a daily mean", f"avg(avg_over_time({MEMORY}[1d]))", 7),
        (shape.buckets, "the graph of a latency quantile", f"histogram_quantile(0.99, sum by (le) ({rates}))", 7),
    ]
    return [Query(name, expression, days * DAY, WEEK_STEP) for count, name, expression, days in by_count if count]


def list_cold_queries(shape: Shape) -> list[Query]:
    graph = f"sum by (code) (rate(http_requests_total[{MONTH_STEP + shape.interval_seconds}s]))"
    return [Query("a graph over 30 days", graph, 30 * DAY, MONTH_STEP), list_wide_queries(shape)[0]] if shape.counters else []


@dataclasses.dataclass
class Outcome:
    """What a query cost in one system. Answers are by the query's time."""

    openings_ms: list[float] = dataclasses.field(default_factory=list)
    refreshes_ms: list[float] = dataclasses.field(default_factory=list)
    answers: dict[int, bytes] = dataclasses.field(default_factory=dict)
    error: str = ""


# By query, and then by the name of the system.
Outcomes = Mapping[Query, Mapping[str, Outcome]]


def start(stack: ExitStack, history: History, name: str, args: argparse.Namespace) -> System:
    lab = stack.enter_context(Lab(args.port + PORTS_PER_SYSTEM * NAMES.index(name), history.directory, poll_seconds=0.3))
    system: System
    if name == VICTORIA:
        system = systems.victoria(lab, args.peers)
    else:
        norn = args.norn if name == NORN else args.before
        retention = f"{history.shape.retention_days}d"
        sections = {"cluster": {"shards": SHARDS, "replicas": 1}, "storage": {"retention_time": retention}}
        system = LocalCluster(lab, norn, name=name, ingesters=SHARDS, **sections)
        system.memory_limits = read_memory_limits()
        system.boot()
    system.wait_seconds_max = WAIT_SECONDS_MAX
    return system


def load(history: History, name: str, args: argparse.Namespace) -> dict[str, float]:
    """Loads a system unless it is loaded; returns the figures of its load."""
    figures_file = history.directory / name / "loaded.json"
    if figures_file.exists():
        print(f"{name} was loaded on {time.ctime(figures_file.stat().st_mtime)}, by the build of that time", file=sys.stderr)
    else:
        shutil.rmtree(history.directory / name, ignore_errors=True)
        with ExitStack() as stack:
            system = start(stack, history, name, args)
            figures = load_cluster(history, system) if isinstance(system, LocalCluster) else load_victoria(history, system)
        if max(system.list_peak_percents().values(), default=0) > 100:
            sys.exit(f"{name} passed its memory limits while it was loaded, in %: {system.list_peak_percents()}")
        figures_file.write_text(json.dumps(figures))
    return dict(json.loads(figures_file.read_text()))


def empty_caches(system: System, end: int) -> None:
    """Restarts the processes that have caches. A list of label values then opens the indexes, as any earlier query would have."""
    if isinstance(system, LocalCluster):
        system.stop(*(name for name in system.running if name not in system.ingesters()), how=signal.SIGTERM)
        shutil.rmtree(system.home / "gateway-0/cache", ignore_errors=True)
        system.start("gateway-0")
        system.wait_ready("gateway-0")
        system.start("querier-0", SERIES_LIMIT)
        system.wait_ready()
    else:
        system.restart()
        client.get(f"{system.url}/internal/resetRollupResultCache")
    system.wait("label values", lambda: system.ask("label/namespace/values", start=end - 31 * DAY, end=end))


def ask(system: System, query: Query, at: int, idle_cores: float, outcome: Outcome) -> float:
    """Returns processor milliseconds, and keeps the answer. A query that has failed is not asked again."""
    if outcome.error:
        return math.nan
    ms, status, body = measure.timed(system, query.url(system.url, at, {}), idle_cores)
    if status != 200 or b'"warnings"' in body or not measure.points(body):
        outcome.error = f"{status} {body[:100].decode(errors='replace')} ... {body[-300:].decode(errors='replace')}"
    outcome.answers[at] = body
    return ms


def measure_queries(queries: Sequence[Query], everyone: Sequence[System], end: int, args: argparse.Namespace) -> Outcomes:
    """Asks the systems in turns. The refreshes follow the last opening, and the last one is at the end of the history."""
    outcomes = {query: {system.name: Outcome() for system in everyone} for query in queries}
    opened = end - args.refreshes * REFRESH_SECONDS
    turns = [(query, system, outcomes[query][system.name]) for query in queries for system in everyone]
    for _ in range(args.openings):
        for system in everyone:
            empty_caches(system, end)
        idle = measure.idle_cores(everyone, IDLE_SECONDS)
        for query, system, outcome in turns:
            outcome.openings_ms.append(ask(system, query, opened, idle[system.name], outcome))
    for at in range(opened + REFRESH_SECONDS, end + 1, REFRESH_SECONDS):
        for query, system, outcome in turns:
            outcome.refreshes_ms.append(ask(system, query, at, idle[system.name], outcome))
    return outcomes


def measure_cold_reads(cluster: LocalCluster, queries: Sequence[Query], end: int, latency_seconds: float) -> dict[str, float]:
    """Gives a new gateway each query, and counts its reads of the bucket. The ingesters keep the directory."""
    bucket = SlowBucket(cluster.lab, cluster.home / "objects", latency_seconds)
    cluster.sections["objstore"] = bucket.objstore()
    figures: dict[str, float] = {}
    for query in queries:
        cluster.wait("the earlier reads", bucket.is_quiet)
        bucket.take_block_reads()
        empty_caches(cluster, end)
        cluster.wait("the indexes", bucket.is_quiet)
        figures["MB of indexes, read beforehand"] = sum(read.size_bytes for read in bucket.take_block_reads()) / 1e6
        began = time.monotonic()
        status, _ = client.send(query.url(cluster.url, end, {}))
        seconds = time.monotonic() - began
        # Reads ahead that the query did not need are paid for too.
        cluster.wait("the last reads", bucket.is_quiet)
        reads = bucket.take_block_reads()
        if status == 200:
            figures[f"{query.name}: sequential round trips"] = count_round_trips(reads)
            figures[f"{query.name}: reads"] = len(reads)
            figures[f"{query.name}: MB"] = sum(read.size_bytes for read in reads) / 1e6
            figures[f"{query.name}: seconds on the clock"] = seconds
            # A page is cached from its second use on. The comment bypasses the result cache.
            client.get(dataclasses.replace(query, expression=f"{query.expression} # again").url(cluster.url, end, {}))
            files = [file.stat().st_blocks * 512 for file in (cluster.home / "gateway-0/cache").glob("*/*") if file.is_file()]
            figures[f"{query.name}: files in the gateway's cache after a second opening"] = len(files)
            figures[f"{query.name}: their MB on disk"] = sum(files) / 1e6
        else:
            sys.exit(f"{cluster.name} answered {query.name} with status {status}: see the logs in {cluster.home}")
    return figures


def print_table(title: str, columns: Mapping[str, Mapping[str, float]]) -> None:
    """Prints a column for each system, and the ratios between them."""
    pairs = [pair for pair in ((EARLIER, VICTORIA), (NORN, VICTORIA), (NORN, EARLIER)) if set(pair) <= set(columns)]
    print_head(title, *columns, *(" / ".join(pair) for pair in pairs))
    for row in dict.fromkeys(row for column in columns.values() for row in column):
        figures = {name: column[row] for name, column in columns.items() if row in column}
        ratios = [figures[own] / figures[base] if own in figures and figures.get(base) else "" for own, base in pairs]
        print_row(row, *(figures.get(name, "") for name in columns), *ratios)


def print_times(title: str, outcomes: Outcomes, names: Sequence[str], summarize: Callable[[Outcome], float]) -> None:
    columns: dict[str, dict[str, float]] = {name: {} for name in names}
    for query, by_name in outcomes.items():
        for name, outcome in by_name.items():
            if not outcome.error:
                columns[name][query.name] = summarize(outcome)
    print_table(f"{title}: processor ms", columns)


def find_difference(own: Outcome, other: Outcome) -> float:
    """Returns the largest relative difference of any point in any answer. It is infinite if one side lacks a point."""
    largest = 0.0
    for at, body in own.answers.items():
        points, expected = measure.points(body), measure.points(other.answers[at])
        if points.keys() != expected.keys():
            return math.inf
        for key, value in points.items():
            if value != expected[key] and not (math.isnan(value) and math.isnan(expected[key])):
                share = abs(value - expected[key]) / max(abs(value), abs(expected[key]))
                largest = max(largest, math.inf if math.isnan(share) else share)
    return largest


def check_answers(outcomes: Outcomes, names: Sequence[str]) -> bool:
    """Prints how this build's answers differ from the others, and all errors; returns whether its answers are right."""
    others = [name for name in names if name != NORN]
    is_right = True
    if NORN in names:
        print_head("the largest relative difference of the answers from", *others)
        for query, by_name in outcomes.items():
            own = by_name[NORN]
            is_right &= not own.error
            cells = []
            for name in others:
                if own.error or by_name[name].error:
                    cells.append("no answer")
                    continue
                difference = find_difference(own, by_name[name])
                is_right &= name == VICTORIA or difference <= TOLERANCE
                cells.append("equal bytes" if own.answers == by_name[name].answers else f"{difference:.1e}")
            print_row(query.name, *cells)
    for query, by_name in outcomes.items():
        for name, outcome in by_name.items():
            if outcome.error:
                print(f"\n{name} has no complete answer for {query.name}: {outcome.error}")
    return is_right


def measure_all(history: History, args: argparse.Namespace) -> bool:
    end = history.end // 1000
    with ExitStack() as stack:
        everyone = [start(stack, history, name, args) for name in args.systems]
        narrow = list_narrow_queries(history.shape, find_pod(everyone[0], end))
        queries = [query for query in narrow + list_wide_queries(history.shape) if re.search(args.match, query.name)]
        cold_queries = [query for query in narrow + list_cold_queries(history.shape) if re.search(args.match, query.name)]
        outcomes = measure_queries(queries, everyone, end, args)
        print_times("first opening", outcomes, args.systems, lambda outcome: statistics.median(outcome.openings_ms))
        if args.refreshes:
            print_times("mean of refreshes", outcomes, args.systems, lambda outcome: statistics.mean(outcome.refreshes_ms))
            print_times("median of refreshes", outcomes, args.systems, lambda outcome: statistics.median(outcome.refreshes_ms))
        is_right = check_answers(outcomes, args.systems)
        clusters = [system for system in everyone if isinstance(system, LocalCluster)]
        if args.latency_ms and cold_queries and clusters:
            columns = {one.name: measure_cold_reads(one, cold_queries, end, args.latency_ms / 1000) for one in clusters}
            print_table(f"a cold month, at {args.latency_ms} ms a read", columns)
        is_right &= report_memory(clusters)
    return is_right


def parse_count(text: str) -> int:
    if int(text) < 0:
        raise argparse.ArgumentTypeError("must not be negative")
    return int(text)


def parse() -> tuple[argparse.Namespace, dict[str, int]]:
    """Returns the flags, and the fields of `Shape` that they set."""
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("directory", type=Path)
    parser.add_argument("--before", type=os.path.abspath, help=f"a second build, which runs as {EARLIER}")
    parser.add_argument("--systems", nargs="+", choices=NAMES, help="all by default")
    parser.add_argument("--load-only", action="store_true", help="measure no queries")
    history = parser.add_argument_group("the history of a new directory")
    meanings = {
        "containers": "gauges of memory at a time, for 30 days",
        "counters": "counters of requests at a time, for 30 days; a pod has two",
        "buckets": "buckets of latencies at a time, for 7 days; a pod has twelve",
        "constants": "series of kube_pod_info at a time, for 30 days; no query reads them",
        "life_hours": "the mean life of a pod",
        "interval_seconds": "between scrapes",
        "retention_days": "below 140, Norn's longest blocks are days instead of fortnights",
    }
    for field, meaning in meanings.items():
        history.add_argument(
            f"--{field.replace('_', '-')}", type=parse_count, help=f"{meaning}; {getattr(Shape, field)} by default"
        )
    measuring = parser.add_argument_group("the queries")
    measuring.add_argument("--openings", type=parse_count, default=3, help="each follows a restart; the figure is their median")
    measuring.add_argument("--refreshes", type=parse_count, default=30, help="one for each minute of the history's end")
    measuring.add_argument("--latency-ms", type=parse_count, default=100, help="of the bucket; 0 leaves out the cold month")
    measuring.add_argument("--match", default="", help="only queries whose name matches this regular expression")
    args = parser.parse_args()
    args.systems = (
        [name for name in NAMES if name in args.systems] if args.systems else NAMES if args.before else [VICTORIA, NORN]
    )
    chosen = {field: getattr(args, field) for field in meanings if getattr(args, field) is not None}
    shape = Shape(**chosen)
    if EARLIER in args.systems and not args.before:
        parser.error(f"{EARLIER} needs --before")
    if not args.openings or args.refreshes > REFRESHES_MAX:
        parser.error(f"--openings must be at least 1, and --refreshes at most {REFRESHES_MAX}")
    if not shape.life_hours or not 1 <= shape.interval_seconds <= 300:
        parser.error("--life-hours must be at least 1, and --interval-seconds from 1 to 300")
    if shape.retention_days < RETENTION_DAYS_MIN:
        parser.error(f"--retention-days must be at least {RETENTION_DAYS_MIN}")
    if shape.containers + shape.counters + shape.constants < SERIES_MIN:
        parser.error(f"--containers, --counters and --constants must add up to at least {SERIES_MIN}")
    return args, chosen


def main() -> None:
    args, chosen = parse()
    history = History(args.directory, chosen)
    columns = {name: load(history, name, args) for name in args.systems}
    print(", ".join(f"{field.replace('_', ' ')}: {value:,}" for field, value in vars(history.shape).items()))
    print_table("storage", columns)
    if not args.load_only and not measure_all(history, args):
        sys.exit(1)


if __name__ == "__main__":
    main()
