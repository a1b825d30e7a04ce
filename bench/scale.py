#!/usr/bin/env python3
"""Runs `norn standalone` at a usual size and at ten times that, and prints how time and memory grow.

series:  500,000 and 5,000,000 series get 12 samples each, and are counted by a query.
listings: 100,000 and 1,000,000 series; the slowest of some listings whose selectors have a regular expression.
blocks:  200 and 2,000 blocks, made by the peer `promtool` and imported; a restart, and a query that reads them all.
rules:   1,000 and 10,000 recording rules over 10,000 series, each evaluated once in 30 seconds.
queries: 10 and 100 range queries at once over 100,000 series.

The two sizes take turns, and each figure is the median of the rounds: a shared machine changes its speed within minutes.
Memory is the peak of the whole process during the measured part. The largest run takes about 6 GB.
"""

import argparse
import concurrent.futures
import json
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import Promload
from harness.systems import System, standalone

SHARDS = 10
RULE_INTERVAL_SECONDS = 30
RULES_OF_GROUP = 10
# Further apart than the longest block, so that the compactor leaves them as they are.
BLOCK_DISTANCE_SECONDS = 15 * 86400
LISTINGS = [
    ("labels", '{pod=~".*a.*"}'),
    ("label/__name__/values", '{__name__=~".*a.*"}'),
    ("label/pod/values", '{job=~".*a.*"}'),
    ("series", '{__name__=~"u.", pod=~".*auth.*"}'),
]
LISTING_REPEATS = 10

# Seconds, processor seconds and peak memory in MB.
Figures = tuple[float, float, float]


def start(lab: Lab, args: argparse.Namespace, *flags: str, config: dict[str, object] | None = None) -> System:
    storage = {"retention_time": "20y", "downsample_5m_after": "0d", "downsample_1h_after": "0d"}
    return standalone(
        lab, args.norn, *flags, config={"norn": {"cluster": {"shards": SHARDS}, "storage": storage}, **(config or {})}
    )


def ingest(norn: System, args: argparse.Namespace, series: int, minutes: int) -> None:
    Promload(norn.lab, args.promload).run("ingest", url=norn.write_urls, series=series, duration=f"{minutes}m")


def expect(norn: System, query: str, expected: float) -> None:
    if (found := norn.number(query)) != expected:
        sys.exit(f"{query} is {found}, not {expected}")


def stopwatch(norn: System) -> Callable[[], Figures]:
    """Returns a function that returns the figures since now."""
    norn.forget_peak()
    began, before = time.monotonic(), norn.cpu()
    return lambda: (time.monotonic() - began, norn.cpu() - before, norn.megabytes("VmHWM"))


def series(lab: Lab, args: argparse.Namespace, count: int) -> Figures:
    norn = start(lab, args)
    figures = stopwatch(norn)
    ingest(norn, args, count, 3)
    expect(norn, "sum(count_over_time(up[1h]))", count / 100 * 12)
    return figures()


def listings(lab: Lab, args: argparse.Namespace, count: int) -> Figures:
    norn = start(lab, args)
    ingest(norn, args, count, 1)
    norn.settle()
    found = []
    for path, selector in LISTINGS:
        figures = stopwatch(norn)
        for _ in range(LISTING_REPEATS):
            if not norn.ask(path, **{"match[]": selector}):
                sys.exit(f"{path} of {selector} is empty")
        seconds, cpu, memory = figures()
        found.append((seconds / LISTING_REPEATS, cpu / LISTING_REPEATS, memory))
    return max(found)


def blocks(lab: Lab, args: argparse.Namespace, count: int) -> Figures:
    pods, times = 200, count // SHARDS
    first = int(time.time()) - (times + 1) * BLOCK_DISTANCE_SECONDS
    grpc = lab.address()
    norn = start(lab, args, f"--grpc.listen-address={grpc}")
    lines = [f'old{{pod="{pod}"}} 1 {first + at * BLOCK_DISTANCE_SECONDS}\n' for at in range(times) for pod in range(pods)]
    samples = norn.file("samples", "".join(lines) + "# EOF\n")
    subprocess.check_output([f"{args.peers}/promtool", "tsdb", "create-blocks-from", "openmetrics", samples, lab.home / "tsdb"])
    flags = [f"--cluster.address={grpc}", f"--data.dir={norn.home}/data"]
    subprocess.check_output([args.norn, "import", "tsdb", lab.home / "tsdb", *flags])
    norn.stop(how=signal.SIGTERM)
    began = time.monotonic()
    norn = start(lab, args)
    expect(norn, "sum(count_over_time(old[10y]))", pods * times)
    figures = time.monotonic() - began, norn.cpu(), norn.megabytes("VmHWM")
    if (found := len(norn.ask("status/tsdb/blocks")["blocks"])) != count:
        sys.exit(f"there are {found} blocks, not {count}")
    return figures


def rules(lab: Lab, args: argparse.Namespace, count: int) -> Figures:
    rule = {"record": "scale:rate", "expr": "sum(rate(process_cpu_seconds_total[10m]))"}
    all_rules = [{**rule, "labels": {"rule": str(number)}} for number in range(count)]
    groups = [{"name": str(at), "rules": all_rules[at : at + RULES_OF_GROUP]} for at in range(0, count, RULES_OF_GROUP)]
    (lab.home / "rules.yml").write_text(json.dumps({"groups": groups}))
    interval = {"evaluation_interval": f"{RULE_INTERVAL_SECONDS}s"}
    norn = start(lab, args, config={"global": interval, "rule_files": [f"{lab.home}/rules.yml"]})
    ingest(norn, args, 10_000, 5)
    norn.wait("a result of each rule", lambda: norn.number("count(scale:rate)") == count)
    figures = stopwatch(norn)
    time.sleep(RULE_INTERVAL_SECONDS)
    found = figures()
    expect(norn, f"sum(count_over_time(scale:rate[{RULE_INTERVAL_SECONDS}s] offset 5s))", count)
    return found


def queries(lab: Lab, args: argparse.Namespace, count: int) -> Figures:
    norn = start(lab, args)
    ingest(norn, args, 100_000 // args.shrink, 20)
    end = int(time.time())
    query = {"query": "sum by (job) (rate(http_requests_total[5m]))", "start": end - 1200, "end": end, "step": 15, "nocache": 1}
    expected = norn.ask("query_range", **query)
    figures = stopwatch(norn)
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        answers = list(pool.map(lambda _: norn.ask("query_range", **query), range(count)))
    if not expected["result"] or answers != [expected] * count:
        sys.exit("the answers are empty or differ")
    return figures()


USUAL = {series: 500_000, listings: 100_000, blocks: 200, rules: 1_000, queries: 10}


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload", "peers")
    parser.add_argument("--only", action="append", choices=[load.__name__ for load in USUAL])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--shrink", type=int, default=1, help="divides the sizes, for a quick run")
    args = parser.parse_args()
    print_head("usual, ten times that (ratio)", "seconds", "processor seconds", "peak memory, MB")
    for load, usual in USUAL.items():
        if args.only and load.__name__ not in args.only:
            continue
        usual = max(10, usual // args.shrink)
        rounds: dict[int, list[Figures]] = {usual: [], 10 * usual: []}
        for count in list(rounds) * args.rounds:
            with Lab(args.port) as lab:
                rounds[count].append(load(lab, args, count))
        medians = [map(statistics.median, zip(*figures)) for figures in rounds.values()]
        print_row(
            f"{usual:,} {load.__name__}", *(f"{small:.3g}, {large:.4g} ({large / small:.1f})" for small, large in zip(*medians))
        )


if __name__ == "__main__":
    main()
