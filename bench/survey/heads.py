"""Queries, lists and exports of the last hour, which every system still has in memory or in its newest parts."""

import json
import time

from harness import client
from harness.wire import encode_labels, encode_sample
from workload.kubernetes import PAGE_BYTES
from workload.load import latest_end
from workload.samples import HOUR, MINUTE, Data, requests

from . import exports
from .answers import Answer
from .asking import HOUR_SECONDS, Question, draw_namespace, time_question
from .inputs import add_pods, make_data, write_samples
from .lineup import Settings, flush_victoria, leave_out, start_lineup, write_to_all
from .trial import Group, Requests, Trial

RATES = "sum by (namespace) (rate(cpu_seconds_total[5m]))"
NAMESPACE_RATES = 'sum by (pod) (rate(cpu_seconds_total{namespace="$namespace"}[5m]))'
NATIVE_QUANTILE = "histogram_quantile(0.99, sum by (namespace) (rate(latency_seconds[5m])))"
# VictoriaMetrics has no native histograms.
FLOATS_ONLY = ["victoria"]
WIDE_SELECTOR = 'pod_status_phase{cluster="prod"}'
NARROW_SELECTOR = 'pod_info{namespace="$namespace"}'
QUESTIONS = {
    "heads/small-query": Question('sum(up{job="apiserver"})'),
    "heads/all-series-of-a-metric": Question("memory_bytes"),
    "heads/sum-of-gauges": Question("sum by (namespace) (memory_bytes)"),
    "heads/sum-of-rates": Question(RATES),
    "heads/one-namespace": Question(NAMESPACE_RATES),
    "heads/join": Question("sum by (owner) (memory_bytes * on (pod) group_left (owner) pod_info)"),
    "heads/topk": Question("topk(5, memory_bytes)"),
    "heads/classic-quantile": Question("histogram_quantile(0.9, sum by (le) (rate(request_seconds_bucket[5m])))"),
    "heads/subquery": Question(f"max_over_time({RATES}[30m:1m])"),
    "heads/graph-of-rates": Question(RATES, 1800),
    "heads/graph-of-one-namespace": Question(NAMESPACE_RATES, 1800),
    "heads/native-newest": Question("histogram_count(sum(latency_seconds))", lacking=FLOATS_ONLY),
    "heads/native-quantile": Question(NATIVE_QUANTILE, lacking=FLOATS_ONLY),
    "heads/native-graph": Question(NATIVE_QUANTILE, 600, lacking=FLOATS_ONLY),
    "lists/label-names": Question("", HOUR_SECONDS, path="labels"),
    "lists/label-names-of-a-metric": Question(WIDE_SELECTOR, HOUR_SECONDS, path="labels"),
    "lists/values": Question("", HOUR_SECONDS, path="label/job/values"),
    "lists/values-wide-selector": Question(WIDE_SELECTOR, HOUR_SECONDS, path="label/namespace/values"),
    "lists/values-of-cluster": Question("pod_status_phase", HOUR_SECONDS, path="label/cluster/values"),
    "lists/values-narrow-selector": Question(NARROW_SELECTOR, HOUR_SECONDS, path="label/pod/values"),
    "lists/series": Question(NARROW_SELECTOR, HOUR_SECONDS, path="series"),
}
STATUS_ROW = "status/tsdb"
# With ten series for each pod, the wide selector has 100,000 at the large size.
PHASES = 10
BOUNDS = [0.01, 0.05, 0.1, 0.25, 0.5, 1, 5]
# One pod in this many has a classic histogram.
CLASSIC_SHARE = 10
ENDS = 8


def make_floats(trial: Trial, end: int) -> Data:
    data = make_data(trial, end, "floats")
    for number in range(2):
        data.target(end - HOUR, job="apiserver", instance=f"10.0.0.{number}:443").constant("up")
    for number, pod in enumerate(add_pods(data, trial.choose(100, 10_000), end - HOUR)):
        pod.counter("cpu_seconds_total", 0.05, 1e-6)
        pod.gauge("memory_bytes", 2e8, PAGE_BYTES)
        pod.constant("pod_info", owner=f"owner-{number % 7}")
        if number % CLASSIC_SHARE == 0:
            pod.histogram("request_seconds", 5, BOUNDS)
        # Only lists read these, so a few samples do.
        for phase in range(PHASES):
            pod.part(end - 3 * MINUTE).constant("pod_status_phase", phase=f"phase-{phase}")
    return data


def read_series_by_metric(body: bytes) -> Answer:
    # VictoriaMetrics was not sent the native histograms.
    counts = json.loads(body)["data"]["seriesCountByMetricName"]
    return {count["name"]: count["value"] for count in counts if count["name"] != "latency_seconds"}


def measure(trial: Trial) -> None:
    stores, timed = start_lineup(trial, Settings(has_hub=True))
    end = latest_end()
    histograms = make_data(trial, end * 1000, "histograms")
    if any("native" in row for row in trial.rows):
        for pod in add_pods(histograms, trial.choose(50, 5000), end * 1000 - 28 * MINUTE, 15_000):
            pod.native_histogram("latency_seconds", 50)
    floats = make_floats(trial, end * 1000)
    # Prometheus lists values more slowly if the selected series are its newest, so they get an early first sample.
    first_sample = encode_sample(floats.end - HOUR, 1)
    listed = (labels for labels in floats.labels if labels["__name__"] == "pod_status_phase")
    for request in requests(encode_labels(labels) + first_sample for labels in listed):
        write_to_all(stores, request)
    write_samples(stores, floats, histograms, end * 1000 - HOUR)
    flush_victoria(stores)
    trial.settle(timed)
    for row, question in QUESTIONS.items():
        # Rules and dashboards ask for the present, which is after the newest sample.
        ends = [end] if question.seconds else trial.make_random(row).sample(range(end, end + 15), ENDS)
        time_question(trial, row, timed, question, ends)
    # VictoriaMetrics counts the series of one day.
    day = time.strftime("%F", time.gmtime(end))
    status = Requests(lambda system, _: client.get(client.api_url(system.url, "status/tsdb", date=day)), read_series_by_metric)
    trial.time_requests(STATUS_ROW, leave_out(timed, "hub"), status)
    exports.measure(trial, timed, draw_namespace(trial), end)


GROUP = Group([*QUESTIONS, STATUS_ROW, *exports.ROWS], measure)
