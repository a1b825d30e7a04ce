#!/usr/bin/env python3
"""Asks a cluster with the chart's memory limits, and Prometheus, queries over long ranges.

  floats       a sum of increases over 10,000 counters, for 3 days and for 30
  histograms   the same over 1,000 native histograms
  quantiles    a sum of quantiles over the counters, which no summary can answer; only on request
  alerts       a subquery of 14 days over 3,000 alerts that come and go
  lagging      18 long rules, while one unrelated series is on time, and while it is late

The exit status is 1 if Norn refuses a query, or answers other than Prometheus. bench/METHODS.md has the method.
"""

import argparse
import json
import math
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass

from harness import client, systems
from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.systems import System
from harness.wire import encode_labels, encode_sample, write_request
from long_ranges_blocks import DAY_MS, MINUTE_MS, REQUESTS_INTERVAL_MS, REQUESTS_JOBS, generate, request_labels, write_blocks

HOUR_MS = 60 * MINUTE_MS
# Long enough for a cluster to publish a window, as one that has run for a while has done.
HEAD_MS = 2 * HOUR_MS + 40 * MINUTE_MS
RETENTION = "90d"
# The chart's memory limits, and the parts of them that are the defaults for queries and for a gateway's caches.
LIMITS = {"ingester": 4 << 30, "querier": 2 << 30, "gateway": 1 << 30}
QUERIES_SHARE = 0.4
GATEWAY_SHARES = {"cache_memory": 0.1, "index_memory": 0.3}
WINDOWS = {
    "floats": "sum(increase(busy_seconds_total[{days}d]))",
    "histograms": "histogram_count(sum(increase(latency_seconds[{days}d])))",
    "quantiles": "sum(quantile_over_time(0.9, busy_seconds_total[{days}d]))",
}
ALERTS = "sum by (alertname) (count_over_time(max by (alertname, instance) (ALERTS)[14d:1m]))"
RULES = [
    f'sum(rate(requests_total{{job="job-{job}"}}[{window}]))' for job in range(REQUESTS_JOBS) for window in ("6h", "1d", "3d")
]
LAGS_MS = {"on time": 0, "15 minutes late": 15 * MINUTE_MS, "23 hours late": 23 * HOUR_MS}
# Enough for every shard to have some.
REQUESTS_MIN = 5 * REQUESTS_JOBS
ROUNDS = 15
# Summaries are made in the second round.
FIRST_ROUNDS = 2
SAMPLING_SECONDS = 0.01
MEASUREMENTS = [*WINDOWS, "alerts", "lagging"]


@dataclass
class ColdQuery:
    """One query after a restart. Memory is that of all processes, without mapped files."""

    values: list[float]
    error: str
    cpu_seconds: float
    peak_megabytes: float
    added_megabytes: float


class ChartCluster(LocalCluster):
    """A cluster whose processes have the budgets that the chart's limits, times a factor, would give them."""

    def __init__(self, lab: Lab, norn: str, factor: float) -> None:
        caches = {key: f"{int(LIMITS['gateway'] * share * factor)}B" for key, share in GATEWAY_SHARES.items()}
        super().__init__(lab, norn, cluster={"shards": 3}, storage={"retention_time": RETENTION}, gateway=caches)
        self.factor = factor

    def start(self, name: str, *flags: str) -> None:
        for_queries = int(LIMITS[name.split("-")[0]] * QUERIES_SHARE * self.factor)
        super().start(name, f"--query.max-total-memory-bytes={for_queries}", *flags)

    def restart(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Restarts the processes that cache results and blocks."""
        self.stop("querier-0", "gateway-0", how=how)
        self.start("gateway-0")
        self.start("querier-0")
        self.wait_ready()


def ask(system: System, query: str, time_ms: int) -> tuple[list[float], str]:
    """Returns the values of an instant query in the order of their labels, or its error."""
    answer = json.loads(client.send(client.api_url(system.url, "query", query=query, time=time_ms / 1000))[1])
    series = sorted(answer.get("data", {}).get("result", []), key=lambda one: sorted(one["metric"].items()))
    return [float(one["value"][1]) for one in series], answer.get("error", "")


def is_same(ours: Sequence[float], theirs: Sequence[float]) -> bool:
    return 0 < len(ours) == len(theirs) and all(math.isclose(a, b, rel_tol=1e-9) for a, b in zip(ours, theirs))


def ask_cold(system: System, query: str, time_ms: int) -> ColdQuery:
    system.restart(signal.SIGTERM)
    system.wait("an answer", lambda: system.ask("query", query="absent(nothing offset 1d)", time=time_ms / 1000))
    peak = before = system.megabytes("RssAnon")
    cpu_before = system.cpu()
    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(ask, system, query, time_ms)
        while wait([answer], SAMPLING_SECONDS).not_done:
            peak = max(peak, system.megabytes("RssAnon"))
    peak = max(peak, system.megabytes("RssAnon"))
    return ColdQuery(*answer.result(), system.cpu() - cpu_before, peak, peak - before)


def compare_cold(title: str, both: Sequence[System], query: str, time_ms: int) -> list[ColdQuery]:
    theirs, ours = results = [ask_cold(system, query, time_ms) for system in both]
    verdict = "answered" if theirs.error or is_same(ours.values, theirs.values) else f"differs: {ours.values[:3]}"
    print_row(title, theirs.error[:100] or "answered", ours.error[:100] or verdict, "answered")
    print_row("processor seconds", theirs.cpu_seconds, ours.cpu_seconds, "")
    print_row("peak memory, MB", theirs.peak_megabytes, ours.peak_megabytes, "")
    print_row("of which added, MB", theirs.added_megabytes, ours.added_megabytes, "50" if query == ALERTS else "")
    return results


def is_right(results: Sequence[ColdQuery]) -> bool:
    theirs, ours = results
    return not ours.error and bool(theirs.error or is_same(ours.values, theirs.values))


def measure_window(name: str, both: Sequence[System], time_ms: int) -> bool:
    short, long = (compare_cold(f"**{name}, {days} days**", both, WINDOWS[name].format(days=days), time_ms) for days in (3, 30))
    print_row("peak memory, 30 days against 3", *(b.peak_megabytes / a.peak_megabytes for a, b in zip(short, long)), "1.5")
    print_row(
        "added memory, 30 days against 3", *(b.added_megabytes / max(a.added_megabytes, 1) for a, b in zip(short, long)), ""
    )
    return is_right(short) and is_right(long)


def write_requests(both: Sequence[System], series: int, times: range) -> None:
    samples = b"".join(encode_sample(time_ms + 7000, time_ms // 1000 % 1_000_000) for time_ms in times)
    request = write_request(encode_labels(dict(request_labels(number))) + samples for number in range(series))
    for system in both:
        system.write(request)


def cost_of_round(system: System, time_ms: int, idle_cores: float) -> tuple[float, list[float]]:
    """Returns the processor milliseconds of all rules, and their values."""
    values: list[float] = []
    seconds = system.cost(lambda: values.extend(value for rule in RULES for value in ask(system, rule, time_ms)[0]), idle_cores)
    return 1000 * seconds, values


def measure_lagging(both: Sequence[System], series: int, time_ms: int) -> bool:
    idle_cores = [system.idle_cores() for system in both]
    medians: dict[str, list[float]] = {}
    is_equal = True
    for name, lag_ms in LAGS_MS.items():
        costs = []
        for _ in range(ROUNDS):
            write_requests(both, series, range(time_ms, time_ms + 1))
            time_ms += REQUESTS_INTERVAL_MS
            lagging = encode_labels({"__name__": "cloud_bytes", "case": name}) + encode_sample(time_ms - lag_ms, 1)
            for system in both:
                system.write(write_request([lagging]))
            (their_ms, theirs), (our_ms, ours) = (cost_of_round(system, time_ms, idle) for system, idle in zip(both, idle_cores))
            is_equal &= is_same(ours, theirs)
            costs.append((their_ms, our_ms))
        medians[name] = [statistics.median(of_system) for of_system in zip(*costs[FIRST_ROUNDS:])]
        print_row(f"**long rules, one series {name}**: processor ms of a round", *medians[name], "")
        if lag_ms:
            print_row("against on time", *(late / usual for late, usual in zip(medians[name], medians["on time"])), "1.2")
    print_row("their answers", "", "equal" if is_equal else "differ", "equal")
    return is_equal


def load(lab: Lab, args: argparse.Namespace, counts: Mapping[str, int], end_ms: int) -> list[System]:
    """Starts Prometheus on the blocks, imports them into a cluster, and writes the last hours of requests to both."""
    blocks = lab.home / "prometheus/data"
    write_blocks(blocks, end_ms, list(generate(end_ms, **counts)))
    cluster = ChartCluster(lab, args.norn, args.limits)
    cluster.boot("gateway-0")
    command = [args.norn, "import", "tsdb", blocks, f"--config.file={cluster.config('querier-0')}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    # Neither system merges blocks during the measurement.
    flags = [f"--storage.tsdb.retention.time={RETENTION}", "--storage.tsdb.max-block-duration=2h"]
    config = {"storage": {"tsdb": {"out_of_order_time_window": "1d"}}}
    both = [systems.prometheus(lab, args.peers, *flags, "--enable-feature=native-histograms", config=config), cluster]
    write_requests(both, counts["requests"], range(end_ms, end_ms + HEAD_MS, REQUESTS_INTERVAL_MS))
    published = "norn_ingester_blocks_published_total"
    cluster.wait("blocks", lambda: sum(cluster.metric(name, published) for name in cluster.ingesters()) >= len(cluster.shards()))
    return both


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    usual = [name for name in MEASUREMENTS if name != "quantiles"]
    parser.add_argument("--only", nargs="+", choices=MEASUREMENTS, default=usual, help="loads and measures only these")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the numbers of series, but for the alerts")
    parser.add_argument("--limits", type=float, default=1, help="multiplies the memory limits")
    args = parser.parse_args()
    counts = {
        "floats": math.ceil(10_000 * args.scale) if {"floats", "quantiles"} & set(args.only) else 0,
        "histograms": math.ceil(1000 * args.scale) if "histograms" in args.only else 0,
        "alerts": 3000,
        "requests": max(REQUESTS_MIN, math.ceil(600 * args.scale) if "lagging" in args.only else 0),
    }
    # An import leaves the last hours to the heads.
    end_ms = (int(time.time()) * 1000 - 6 * HOUR_MS) // DAY_MS * DAY_MS
    began = time.monotonic()
    with Lab(args.port) as lab:
        both = load(lab, args, counts, end_ms)
        print(f"series: {counts}; loaded in {time.monotonic() - began:.0f} s")
        print_head("", "Prometheus", "Norn cluster", "Norn's target")
        verdicts = [measure_window(name, both, end_ms + HEAD_MS) for name in WINDOWS if name in args.only]
        if "alerts" in args.only:
            verdicts.append(is_right(compare_cold("**alerts, 14 days**", both, ALERTS, end_ms + HEAD_MS)))
        if "lagging" in args.only:
            verdicts.append(measure_lagging(both, counts["requests"], end_ms + HEAD_MS))
    sys.exit(not all(verdicts))


if __name__ == "__main__":
    main()
