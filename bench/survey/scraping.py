"""Scraping in each format, and what only scraped series have: metadata and federation.

The systems keep one configuration, which accepts all formats. The targets change the format in which they answer.
"""

import json
import time
from collections.abc import Callable, Sequence
from typing import Any

from harness import client
from harness.systems import System
from workload.pods import SERIES_PER_POD, add_pod
from workload.samples import HOUR
from workload.targets import Page, Targets, make_pages

from .answers import SAMPLE_LINE, Answer, count_items
from .exposition import NativeHistogramPage, OpenMetricsPage, ProtobufPage, TextPage
from .inputs import make_data
from .lineup import Settings, flush_victoria, leave_out, start_lineup, wait_for_number
from .trial import Group, Requests, Trial, note_failure

FORMATS: dict[str, type[Page]] = {
    "scraping/text": TextPage,
    "scraping/openmetrics": OpenMetricsPage,
    "scraping/protobuf": ProtobufPage,
    "scraping/native-histograms": NativeHistogramPage,
}
METADATA_ROW = "lists/metadata"
FEDERATION_ROW = "exports/federation"
PROTOCOLS = ["PrometheusProto", "OpenMetricsText1.0.0", "PrometheusText0.0.4"]
INTERVAL_SECONDS = 5
MEASURED_SECONDS = 2 * INTERVAL_SECONDS
# In so short a period, jitter moves a noticeable share of the scrapes across its ends.
SCRAPES_PERCENT_MIN = 80
HISTOGRAMS_PER_POD = 5
# Scrapes go on during the requests, and longer turns even them out.
TURN_SECONDS = 0.2


def make_format_pages(trial: Trial, page_type: type[Page]) -> list[Page]:
    """The large size has as many scrapes and samples a second as 150,000 series that are scraped every 15 seconds."""
    data = make_data(trial, round(time.time() * 1000), "pods")
    for number in range(trial.choose(5, 50)):
        target = data.target(data.end - HOUR, INTERVAL_SECONDS * 1000, job="pods", instance=f"target-{number}")
        target.constant("up")
        for _ in range(trial.choose(100, 1000) // SERIES_PER_POD):
            if page_type is not NativeHistogramPage:
                add_pod(target)
                continue
            pod = target.part(pod=data.word(15))
            for handler in range(HISTOGRAMS_PER_POD):
                pod.native_histogram("latency_seconds", 50, handler=f"/api/{handler}")
    return make_pages(data, page_type)


def record_period(
    trial: Trial, row: str, everyone: Sequence[System], targets: Targets, start: float, seconds: dict[str, float]
) -> None:
    """The cost is that of a scrape, and the answer is the number of its samples."""
    failures: dict[str, str] = {}
    answers: dict[str, Answer] = {}
    costs = {}
    end = start + MEASURED_SECONDS
    due = len(targets.pages) * MEASURED_SECONDS / INTERVAL_SECONDS
    for system in everyone:
        with note_failure(failures, system.name):
            check = targets.check(system, start, end)
            if check.scrapes_percent < SCRAPES_PERCENT_MIN or check.missing_samples:
                raise OSError(f"it has {check.scrapes_percent:.0f} % of the scrapes, and lacks {check.missing_samples} samples")
            answers[system.name] = {"samples": system.number("sum(scrape_samples_scraped)", time=round(end, 3))}
            costs[system.name] = seconds[system.name] / due
    trial.record(row, costs, answers, failures)


def read_metadata(body: bytes) -> Answer:
    entries = json.loads(body)["data"].items()
    return count_items((name, entry["type"], entry["help"]) for name, own in entries for entry in own)


def count_federated_series(body: bytes) -> Answer:
    """The values differ, since the systems scrape at different moments."""
    return count_items(name.decode() for name, _ in SAMPLE_LINE.findall(body))


def measure_requests(trial: Trial, everyone: Sequence[System]) -> None:
    def time_path(row: str, path: str, read_answer: Callable[[bytes], Answer]) -> None:
        requests = Requests(lambda system, _: client.get(system.url + path), read_answer, turn_seconds=TURN_SECONDS)
        trial.time_requests(row, everyone, requests)

    flush_victoria(everyone)
    time_path(METADATA_ROW, "/api/v1/metadata", read_metadata)
    time_path(FEDERATION_ROW, "/federate?match[]=http_requests_total", count_federated_series)


def measure(trial: Trial) -> None:
    has_requests = METADATA_ROW in trial.rows or FEDERATION_ROW in trial.rows
    # The requests need the series of the text format, and what scraping them costs meanwhile.
    rows = [row for row, page_type in FORMATS.items() if row in trial.rows or (has_requests and page_type is TextPage)]
    pages = {row: make_format_pages(trial, FORMATS[row]) for row in rows}
    targets = Targets(trial.lab, pages[rows[0]], INTERVAL_SECONDS)
    plain: Any = targets.make_config()
    config = {"scrape_configs": [job | {"scrape_protocols": PROTOCOLS} for job in plain["scrape_configs"]]}
    # Prometheus 3.5 has a flag for this.
    norn_config = {"global": {"scrape_native_histograms": True}}
    timed = start_lineup(trial, Settings(config=config, norn_config=norn_config, victoria_config=plain)).timed
    for system in leave_out(timed, "victoria"):
        wait_for_number(system, "sum(up)", len(targets.pages))
    # Indexing the new series must not count as scraping.
    flush_victoria(timed)
    time.sleep(INTERVAL_SECONDS)
    periods = []
    for row in rows:
        targets.pages = pages[row]
        # Every target is scraped once in the new format before the measured time.
        time.sleep(INTERVAL_SECONDS + 0.5)
        periods.append((row, time.time(), trial.time_background(timed, MEASURED_SECONDS)))
        if has_requests and FORMATS[row] is TextPage:
            measure_requests(trial, timed)
    flush_victoria(timed)
    for row, start, seconds in periods:
        targets.pages = pages[row]
        # VictoriaMetrics reads no protobuf.
        able = leave_out(timed, "victoria") if issubclass(FORMATS[row], ProtobufPage) else timed
        record_period(trial, row, able, targets, start, seconds)


GROUP = Group([*FORMATS, METADATA_ROW, FEDERATION_ROW], measure)
