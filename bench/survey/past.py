"""Queries of blocks: short ones of yesterday, and long ones over two weeks.

The peers get all samples by remote write, and make their own blocks. Norn imports Prometheus's blocks day by day, which is how
its compactor would have merged them, and gets the last hours by remote write. It downsamples only after it has cut a block.
"""

import functools
from collections.abc import Sequence

from harness import client
from harness.systems import System
from workload.load import (
    BLOCKS_END_OF_DAY_MS,
    END_OF_DAY_MS,
    IMPORT_END_OF_DAY_MS,
    PROMETHEUS_HEAD_MS,
    import_days,
    latest_end,
    wait_for_blocks,
)
from workload.samples import DAY, HOUR, MINUTE, Data

from .asking import HOUR_SECONDS, NO_CACHE, Question, time_question
from .heads import ENDS, FLOATS_ONLY, NAMESPACE_RATES, NATIVE_QUANTILE, RATES
from .inputs import PODS_PER_APP, add_pods, make_data, order_writes, write_samples
from .lineup import Settings, flush_victoria, for_each, start_lineup, write_to_all
from .results import is_peer
from .trial import Group, Trial

DAY_SECONDS = 24 * HOUR_SECONDS
YESTERDAY = {
    "blocks/sum-of-values": Question("sum by (namespace) (cpu_seconds_total)"),
    "blocks/five-minutes-of-yesterday": Question(RATES),
    "blocks/one-namespace": Question(NAMESPACE_RATES),
    "blocks/graph-of-an-hour": Question(RATES, HOUR_SECONDS),
    "blocks/values": Question('cpu_seconds_total{cluster="prod"}', HOUR_SECONDS, path="label/namespace/values"),
    "blocks/series": Question('cpu_seconds_total{namespace="$namespace"}', HOUR_SECONDS, path="series"),
}
NATIVE_ROW = "blocks/native-quantile"
REFRESH_ROW = "blocks/refreshed-graph"
SELECTORS_ROW = "blocks/many-selectors"
# The hours of yesterday that have native histograms.
NATIVE_HOURS = range(10, 12)

HOURLY_RATES = "sum by (code) (rate(http_requests_total[1h]))"
DOWNSAMPLED = {**NO_CACHE, "max_source_resolution": "5m"}
WEEKS = {
    "weeks/error-budget-graph": Question("sum(increase(http_requests_total[7d]))", 7 * DAY_SECONDS, 600),
    "weeks/increase": Question("sum by (code) (increase(http_requests_total[7d]))"),
    "weeks/graph": Question(HOURLY_RATES, 7 * DAY_SECONDS, HOUR_SECONDS),
}
# The peers have no downsampled data, and answer these from raw samples.
OLDER_WEEK = {
    "downsampled/graph": Question(HOURLY_RATES, 7 * DAY_SECONDS, HOUR_SECONDS, parameters=DOWNSAMPLED),
    "downsampled/increase": Question("sum by (code) (increase(http_requests_total[7d]))", parameters=DOWNSAMPLED),
}
DOWNSAMPLING = {"compactor": ["--downsampling.5m-after=40h"]}
# The older week ends this many days ago, so all of it is downsampled.
OLDER_DAYS = 4
POD_LIFE = 3 * DAY


def load(stores: Sequence[System], floats: Data, histograms: Data, start: int) -> None:
    peers = [system for system in stores if is_peer(system.name)]
    prometheus, victoria = peers
    midnight = floats.end - END_OF_DAY_MS
    noon = midnight + BLOCKS_END_OF_DAY_MS
    imported_until = midnight + IMPORT_END_OF_DAY_MS
    for hour, request, receivers in order_writes(peers, floats, histograms, start):
        # Each block costs Prometheus a look at every series in its head, so the writes must not run weeks ahead.
        if hour % DAY == 0 and hour > start:
            wait_for_blocks(prometheus, hour - PROMETHEUS_HEAD_MS)
        write_to_all(receivers, request)
    wait_for_blocks(prometheus, noon)
    flush_victoria(peers)
    # A real server would have merged the past long ago.
    client.get(f"{victoria.url}/internal/force_merge")
    # An import must not meet blocks that are being merged.
    prometheus.wait("merged blocks", lambda: prometheus.idle_cores(1) < 0.03)
    own = [system for system in stores if not is_peer(system.name)]
    for_each(own, lambda system: import_days(system, prometheus.home / "data", start, imported_until))
    write_samples(own, floats, histograms, imported_until)
    for system in own:
        # Norn's heads keep the last hour of a block.
        wait_for_blocks(system, noon - HOUR)


def join_selectors(selectors: Sequence[str]) -> str:
    """Returns their sum as a balanced tree, since parsers limit the depth of an expression."""
    if len(selectors) == 1:
        return selectors[0]
    middle = len(selectors) // 2
    return f"({join_selectors(selectors[:middle])} + {join_selectors(selectors[middle:])})"


def measure_yesterday(trial: Trial) -> None:
    stores, timed = start_lineup(trial, Settings())
    end = latest_end() * 1000
    midnight = end - END_OF_DAY_MS
    start = midnight - DAY
    floats = make_data(trial, end, "floats")
    # Its samples of today make Prometheus cut yesterday's blocks.
    floats.target(start, job="apiserver").constant("up")
    pods = list(add_pods(floats, trial.choose(100, 10_000), start))
    for pod in pods:
        pod.part(0, midnight).counter("cpu_seconds_total", 0.05, 1e-6)
    histograms = make_data(trial, end, "histograms")
    native_start, native_end = (start + hour * HOUR for hour in (NATIVE_HOURS.start, NATIVE_HOURS.stop))
    if NATIVE_ROW in trial.rows:
        for pod in add_pods(histograms, trial.choose(50, 2000), native_start, 15_000):
            pod.part(0, native_end).native_histogram("latency_seconds", 50)
    load(stores, floats, histograms, start)
    trial.settle(timed)
    times = range((start + 7 * HOUR) // 1000, (midnight - HOUR) // 1000, 30)
    for row, question in YESTERDAY.items():
        time_question(trial, row, timed, question, trial.make_random(row).sample(times, ENDS))
    native_times = trial.make_random(NATIVE_ROW).sample(range((native_start + 10 * MINUTE) // 1000, native_end // 1000), ENDS)
    time_question(trial, NATIVE_ROW, timed, Question(NATIVE_QUANTILE, lacking=FLOATS_ONLY), native_times)
    # The only row with result caches. Each request is one step later, as for a dashboard that stays open.
    time_question(trial, REFRESH_ROW, timed, Question(RATES, HOUR_SECONDS, parameters={}), times)
    chosen = trial.make_random(SELECTORS_ROW).sample(pods, trial.choose(100, 4000))
    selectors = [f'sum(max_over_time(cpu_seconds_total{{pod="{pod.labels["pod"]}"}}[6h]))' for pod in chosen]
    time_question(trial, SELECTORS_ROW, timed, Question(join_selectors(selectors)), times[:1])


def is_downsampled(system: System, day_ends: Sequence[int]) -> bool:
    question = Question(HOURLY_RATES, parameters=DOWNSAMPLED)
    return all(question.is_approximate(system, end) for end in day_ends)


def measure_weeks(trial: Trial) -> None:
    stores, timed = start_lineup(trial, Settings(role_flags=DOWNSAMPLING))
    end = latest_end()
    start = end * 1000 - END_OF_DAY_MS - 14 * DAY
    floats = make_data(trial, end * 1000, "floats")
    for number in range(trial.choose(30, 300)):
        for born, replaced in floats.lives(start, floats.end, POD_LIFE):
            pod = floats.target(born, job=f"app-{number // PODS_PER_APP}", pod=floats.word(15)).part(0, replaced)
            pod.counter("http_requests_total", 10, code="200")
            pod.counter("http_requests_total", 0.01, code="500")
    load(stores, floats, make_data(trial, floats.end, "histograms"), start)
    older_end = end - OLDER_DAYS * DAY_SECONDS
    for system in stores:
        if not is_peer(system.name):
            days = range(older_end, start // 1000, -DAY_SECONDS)
            system.wait("downsampled blocks", functools.partial(is_downsampled, system, days))
    trial.settle(timed)
    for row, question in WEEKS.items():
        time_question(trial, row, timed, question, [end // question.step * question.step])
    for row, question in OLDER_WEEK.items():
        time_question(trial, row, timed, question, [older_end // HOUR_SECONDS * HOUR_SECONDS])


YESTERDAY_GROUP = Group([*YESTERDAY, NATIVE_ROW, REFRESH_ROW, SELECTORS_ROW], measure_yesterday)
WEEKS_GROUP = Group([*WEEKS, *OLDER_WEEK], measure_weeks)
