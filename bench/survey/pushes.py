"""Each protocol of pushing. The small size is many senders of five samples, and the large one few senders of thousands."""

# mypy: disable-error-code="import-not-found"

import functools
import struct
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import numpy as np
from harness import client
from harness.cluster import LocalCluster
from harness.systems import System
from harness.wire import encode_attribute, encode_labels, encode_sample, field, varint, wrap_in_snappy, write_request
from workload.samples import encode_native_histograms

from .answers import Answer
from .inputs import make_data, make_pod_labels
from .lineup import Settings, flush_victoria, leave_out, start_lineup
from .trial import TIMEOUT_SECONDS, Group, Trial, note_failure

# They create the series and open the connections, and are not timed.
WARM_PUSHES = 2
SAMPLE_DISTANCE_MS = 1000
LARGE_PUSH_SAMPLES = 5000
# A native histogram has 24 buckets, and Norn limits the bytes of a batch job's group.
FEWER_SAMPLES = 500
REMOTE_WRITE_1 = client.REMOTE_WRITE | {"X-Prometheus-Remote-Write-Version": "0.1.0"}
REMOTE_WRITE_2 = {
    "Content-Encoding": "snappy",
    "Content-Type": "application/x-protobuf;proto=io.prometheus.write.v2.Request",
    "X-Prometheus-Remote-Write-Version": "2.0.0",
}


class Load(NamedTuple):
    senders: int
    samples_per_push: int
    pushes_per_sender: int
    # The mean pause of a sender between an answer and its next push.
    pause_seconds: float


class Sender(NamedTuple):
    """All that one sender pushes: a value of each series at each time."""

    metric: str
    label_sets: Sequence[Mapping[str, str]]
    times_ms: Sequence[int]
    values: Sequence[Sequence[float]]

    def encode_label_sets(self) -> list[bytes]:
        return [encode_labels({"__name__": self.metric, **labels}) for labels in self.label_sets]


def encode_remote_write_1(sender: Sender) -> Iterator[bytes]:
    label_sets = sender.encode_label_sets()
    for at, values in zip(sender.times_ms, sender.values):
        yield write_request(labels + sample for labels, sample in zip(label_sets, encode_samples(at, values)))


def encode_samples(at: int, values: Sequence[float]) -> Iterator[bytes]:
    template = encode_sample(at, 0)
    # The value follows the key and length of the sample, and its own key.
    return (template[:3] + struct.pack("<d", value) + template[11:] for value in values)


def encode_histograms(sender: Sender) -> Iterator[bytes]:
    label_sets = sender.encode_label_sets()
    for at, values in zip(sender.times_ms, sender.values):
        histograms = encode_native_histograms(np.full(len(values), at), np.array(values))
        yield write_request(labels + histogram.tobytes() for labels, histogram in zip(label_sets, histograms))


def encode_remote_write_2(sender: Sender) -> Iterator[bytes]:
    symbols = {"": 0}
    references = []
    for labels in sender.label_sets:
        words = (word for pair in sorted({"__name__": sender.metric, **labels}.items()) for word in pair)
        references.append(field(1, b"".join(varint(symbols.setdefault(word, len(symbols))) for word in words)))
    table = b"".join(field(4, word.encode()) for word in symbols)
    for at, values in zip(sender.times_ms, sender.values):
        series = (field(5, labels + sample) for labels, sample in zip(references, encode_samples(at, values)))
        yield wrap_in_snappy(table + b"".join(series))


def encode_otlp(sender: Sender) -> Iterator[bytes]:
    """Encodes the points of a gauge."""
    attributes = [b"".join(encode_attribute(7, *pair) for pair in labels.items()) for labels in sender.label_sets]
    resource = field(1, encode_attribute(1, "service.name", "shop"))
    for at, values in zip(sender.times_ms, sender.values):
        numbers = (struct.pack("<BQBd", 3 << 3 | 1, at * 10**6, 4 << 3 | 1, value) for value in values)
        points = b"".join(field(1, point + own) for point, own in zip(numbers, attributes))
        yield field(1, resource + field(2, field(2, field(1, sender.metric.encode()) + field(5, points))))


def encode_text(sender: Sender) -> Iterator[bytes]:
    pairs = (",".join(f'{name}="{value}"' for name, value in labels.items()) for labels in sender.label_sets)
    template = "".join(f"{sender.metric}{{{own}}} %d\n" for own in pairs).encode()
    return (template % tuple(values) for values in sender.values)


def add_up_samples(system: System, metric: str) -> float:
    return system.number(f"sum(sum_over_time({metric}[10m]))", nocache=1)


def add_up_counts(system: System, metric: str) -> float:
    return system.number(f"histogram_count(sum(sum_over_time({metric}[10m])))")


def add_up_groups(system: System, metric: str) -> float:
    """Like Pushgateway, Norn keeps a job's last push. Queries find it only after a scrape interval."""
    if system.name == "victoria":
        # Two pushes can get the same millisecond. The values only grow, so the largest is the last.
        return system.number(f"sum(max_over_time({metric}[10m]))", nocache=1)
    return sum(float(series["value"]) for group in system.ask("metrics") for series in group[metric]["metrics"])


class Protocol(NamedTuple):
    encode: Callable[[Sender], Iterator[bytes]]
    headers: Mapping[str, str]
    path: str = "/api/v1/write"
    # Nothing if VictoriaMetrics lacks the protocol.
    victoria_path: str = ""
    has_prometheus: bool = True
    read_back: Callable[[System, str], float] = add_up_samples
    samples_per_push_max: int = LARGE_PUSH_SAMPLES


PROTOCOLS = {
    "pushes/remote-write-1": Protocol(encode_remote_write_1, REMOTE_WRITE_1, victoria_path="/api/v1/write"),
    "pushes/remote-write-2": Protocol(encode_remote_write_2, REMOTE_WRITE_2),
    "pushes/native-histograms": Protocol(
        encode_histograms, REMOTE_WRITE_1, read_back=add_up_counts, samples_per_push_max=FEWER_SAMPLES
    ),
    # Debian builds Prometheus without its receiver of OTLP.
    "pushes/otlp": Protocol(
        encode_otlp,
        {"Content-Type": "application/x-protobuf"},
        "/api/v1/otlp/v1/metrics",
        "/opentelemetry/v1/metrics",
        has_prometheus=False,
    ),
    # It comes last, since Norn goes on storing the groups at each scrape interval.
    "pushes/batch-job": Protocol(
        encode_text,
        {"Content-Type": "text/plain; version=0.0.4"},
        "/metrics/job/batch-{sender}",
        "/api/v1/import/prometheus/metrics/job/batch-{sender}",
        has_prometheus=False,
        read_back=add_up_groups,
        samples_per_push_max=FEWER_SAMPLES,
    ),
}


def make_senders(trial: Trial, row: str, metric: str, load: Load) -> Iterator[Sender]:
    pushes = WARM_PUSHES + load.pushes_per_sender
    data = make_data(trial, round(time.time() * 1000), row)
    times_ms = range(data.end - pushes * SAMPLE_DISTANCE_MS, data.end, SAMPLE_DISTANCE_MS)
    generator = np.random.default_rng(data.random.getrandbits(64))
    for sender in range(load.senders):
        numbers = range(sender * load.samples_per_push, (sender + 1) * load.samples_per_push)
        # Protocols differ in where they take the label `job` from.
        label_sets = [{name: value for name, value in make_pod_labels(data, one).items() if name != "job"} for one in numbers]
        yield Sender(metric, label_sets, times_ms, generator.integers(100, 1000, (pushes, len(numbers))).cumsum(0).tolist())


def find_url(system: System, protocol: Protocol, sender: int) -> str:
    """In a cluster, senders are spread over the ingesters, as by the chart's Service."""
    servers = [system.urls[name] for name in system.ingesters()] if isinstance(system, LocalCluster) else [system.url]
    path = protocol.victoria_path if system.name == "victoria" else protocol.path
    return servers[sender % len(servers)] + path.format(sender=sender)


def measure_protocol(trial: Trial, row: str, everyone: Sequence[System], load: Load, threads: ThreadPoolExecutor) -> None:
    protocol = PROTOCOLS[row]
    metric = row.replace("/", "_").replace("-", "_")
    bodies = [list(protocol.encode(sender)) for sender in make_senders(trial, row, metric, load)]

    def push(system: System, pushes: slice, sender: int) -> None:
        pauses = trial.make_random(f"pauses {sender}")
        for body in bodies[sender][pushes]:
            time.sleep(load.pause_seconds * pauses.uniform(0.5, 1.5))
            client.get(find_url(system, protocol, sender), body, protocol.headers, TIMEOUT_SECONDS)

    def push_all(system: System, pushes: slice) -> None:
        list(threads.map(functools.partial(push, system, pushes), range(load.senders)))

    failures: dict[str, str] = {}
    for system in everyone:
        with note_failure(failures, system.name):
            push_all(system, slice(WARM_PUSHES))
    # New series cause work that must not be counted with the later pushes.
    trial.settle(everyone)
    seconds = trial.time_work(everyone, lambda system: push_all(system, slice(WARM_PUSHES, None)), failures)
    flush_victoria(everyone)
    answers: dict[str, Answer] = {}
    for system in everyone:
        with note_failure(failures, system.name):
            total = protocol.read_back(system, metric)
            answers[system.name] = {"the sum of the values": total} if total else {}
    pushes = load.senders * load.pushes_per_sender
    trial.record(row, {name: total / pushes for name, total in seconds.items()}, answers, failures)


def measure(trial: Trial) -> None:
    timed = start_lineup(trial, Settings()).timed
    load = trial.choose(Load(20, 5, 15, 0.1), Load(4, LARGE_PUSH_SAMPLES, 20, 0))
    # Threads keep their connections, so all rows share them.
    with ThreadPoolExecutor(load.senders) as threads:
        for row in trial.rows:
            protocol = PROTOCOLS[row]
            lacking = ([] if protocol.victoria_path else ["victoria"]) + ([] if protocol.has_prometheus else ["prometheus"])
            samples = min(load.samples_per_push, protocol.samples_per_push_max)
            measure_protocol(trial, row, leave_out(timed, *lacking), load._replace(samples_per_push=samples), threads)


GROUP = Group(list(PROTOCOLS), measure)
