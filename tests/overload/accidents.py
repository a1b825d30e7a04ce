"""What senders, targets, readers and rules do wrong. Each accident is one step that some threads repeat."""

import itertools
import json
import random
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from harness import client, wire

from .processes import INGESTERS, BrokenPromise, Cluster

REQUEST_TIMEOUT_SECONDS = 30
# A stored batch is read back together with those of the same remainder.
READ_PARTS = 16
WIDE_READS = [
    ("series", {"match[]": '{job=~".+"}'}),
    ("label/id/values", {}),
    ("query", {"query": 'topk(10, count by (__name__) ({__name__=~".+"}))'}),
    ("query", {"query": 'last_over_time({job=~".+"}[10m])'}),
    ("status/tsdb", {}),
]


def now_ms() -> int:
    return int(time.time() * 1000)


def encode_histogram(time_ms: int, buckets: int) -> bytes:
    """Returns a native histogram with one observation in each bucket."""
    span = wire.field(11, b"\x10" + wire.varint(buckets))
    deltas = wire.field(12, b"\x02" + bytes(buckets - 1))
    totals = b"\x08" + wire.varint(buckets) + b"\x19" + struct.pack("<d", buckets)
    return wire.field(4, totals + b"\x20\x06" + span + deltas + b"\x78" + wire.varint(time_ms))


@dataclass
class Accident:
    """One accident of a run, with what became of its requests."""

    cluster: Cluster
    job: str
    random: random.Random
    numbers: "itertools.count[int]" = field(default_factory=itertools.count)
    statuses: Counter[int] = field(default_factory=Counter)
    # The samples of each batch: those that were acknowledged, and those that were sent.
    acknowledged: Counter[int] = field(default_factory=Counter)
    sent: Counter[int] = field(default_factory=Counter)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def request(self, url: str, body: bytes | None = None) -> int:
        """Returns the status of a request, or 0 without a response."""
        try:
            headers = client.NO_KEEP_ALIVE | (client.REMOTE_WRITE if body else {})
            status, _ = client.send(url, body, headers, REQUEST_TIMEOUT_SECONDS)
        except OSError:
            status = 0
        with self.lock:
            self.statuses[status] += 1
        if status == 0 or status >= 500:
            # Prometheus backs off too.
            time.sleep(0.2)
        return status

    def push(self, batch: int, name: str, ids: list[str], sample: bytes) -> None:
        """Sends one sample for each id, to the querier or to an ingester."""
        shared = {"__name__": name, "batch": str(batch), "group": str(batch % READ_PARTS)}
        before = wire.encode_labels(shared)
        after = wire.encode_labels({"job": self.job}) + sample
        body = wire.write_request(before + wire.encode_labels({"id": one}) + after for one in ids)
        receiver = self.random.choice(["querier", *INGESTERS])
        with self.lock:
            self.sent[batch] += len(ids)
        if self.request(f"{self.cluster.url(receiver)}/api/v1/write", body) == 204:
            with self.lock:
                self.acknowledged[batch] += len(ids)

    def draw_ids(self, count: int, size: int) -> list[str]:
        return [self.random.randbytes(size // 2).hex() for _ in range(count)]

    def is_refused(self) -> bool:
        return any(status >= 400 for status in list(self.statuses))

    def read_back(self) -> None:
        """Checks that each batch has at least its acknowledged samples, and at most those that were sent."""
        for part in sorted({batch % READ_PARTS for batch in self.sent}):
            stored: Counter[int] = Counter()
            self.cluster.until(f"the samples of {self.job}", self.count_part(part, stored))
            for batch in (batch for batch in self.sent if batch % READ_PARTS == part):
                if not self.acknowledged[batch] <= stored[batch] <= self.sent[batch]:
                    counts = f"{self.acknowledged[batch]} acknowledged, {stored[batch]} stored, {self.sent[batch]} sent"
                    raise BrokenPromise(f"batch {batch} of {self.job}: {counts}")

    def count_part(self, part: int, stored: Counter[int]) -> Callable[[], bool]:
        def count() -> bool:
            # The series of alerts have the labels of those that raised them.
            query = f'sum by (batch) (count_over_time({{job="{self.job}",group="{part}",alertname=""}}[3h]))'
            response = json.loads(client.get(client.api_url(self.cluster.url("querier"), "query", query=query)))
            if warnings := response.get("warnings"):
                raise OSError(warnings)
            stored.update({int(one["metric"]["batch"]): int(one["value"][1]) for one in response["data"]["result"]})
            return True

        return count


def explode_one_metric(accident: Accident) -> None:
    """A request id in a label."""
    accident.push(next(accident.numbers), "requests", accident.draw_ids(2000, 200), wire.encode_sample(now_ms(), 1))


def explode_many_metrics(accident: Accident) -> None:
    """Statements in a label of so many metrics that none stands out."""
    batch = next(accident.numbers)
    accident.push(batch, f"statements_{batch % 50}", accident.draw_ids(250, 4000), wire.encode_sample(now_ms(), 1))


def grow_histograms(accident: Accident) -> None:
    """Histograms that are admitted with two buckets, and then gain hundreds."""
    batches = accident.cluster.limit_mib // 4
    generation, batch = divmod(next(accident.numbers), batches)
    sample = encode_histogram(now_ms(), min(2 + 200 * generation, 500))
    accident.push(batch, "latency", [str(one) for one in range(500)], sample)


def send_late(accident: Accident) -> None:
    """A backlog of an hour ago, with large labels."""
    sample = wire.encode_sample(now_ms() - 3_600_000, 1)
    accident.push(next(accident.numbers), "backlog", accident.draw_ids(500, 1000), sample)


def send_large_requests(accident: Accident) -> None:
    """Requests just below the limit of 32 MiB."""
    accident.push(next(accident.numbers), "dump", accident.draw_ids(3000, 10_000), wire.encode_sample(now_ms(), 1))


def raise_alerts(accident: Accident) -> None:
    """More series for the rule Storm than one rule may have alerts."""
    batch = next(accident.numbers) % 30
    accident.push(batch, "storm", [str(one) for one in range(2000)], wire.encode_sample(now_ms(), 1))
    time.sleep(0.1)


def read_everything(accident: Accident) -> None:
    """Dashboard variables and cardinality panels over all series."""
    path, parameters = accident.random.choice(WIDE_READS)
    accident.request(client.api_url(accident.cluster.url("querier"), path, **parameters))


def leak_into_scrapes(accident: Accident) -> None:
    """A target whose series are all new in each scrape. The scraper fetches the page itself."""
    lines = [f'sessions{{id="{one}"}} 1\n' for one in accident.draw_ids(10_000, 2000)]
    accident.cluster.exposed = "".join(lines).encode()
    time.sleep(1)


# Each accident's step, and how many threads repeat it.
ACCIDENTS: list[tuple[Callable[[Accident], None], int]] = [
    (explode_one_metric, 3),
    (explode_many_metrics, 3),
    (grow_histograms, 3),
    (send_late, 3),
    (send_large_requests, 3),
    (raise_alerts, 1),
    (read_everything, 20),
    (leak_into_scrapes, 1),
]
