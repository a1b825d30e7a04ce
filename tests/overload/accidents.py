"""What senders, targets, readers and rules do wrong. Each accident is one step that some threads repeat."""

import itertools
import json
import random
import struct
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from harness import client, wire

from .processes import HOOK_PORT, INGESTERS, BrokenPromise, Cluster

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
PAGES = ["v1/rules", "v1/alerts", "v1/targets", "v2/alerts", "v2/alerts/groups", "v2/alerts/plan", "v2/silences"]
JSON = {"Content-Type": "application/json"}
TEXT = {"Content-Type": "text/plain"}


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
    numbers: itertools.count[int] = field(default_factory=itertools.count)
    statuses: Counter[int] = field(default_factory=Counter)
    # The samples of each batch: those that were acknowledged, and those that were sent.
    acknowledged: Counter[int] = field(default_factory=Counter)
    sent: Counter[int] = field(default_factory=Counter)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def request(self, url: str, body: bytes | None = None, headers: dict[str, str] = client.REMOTE_WRITE) -> int:
        """Returns the status of a request, or 0 without a response."""
        try:
            headers = client.NO_KEEP_ALIVE | (headers if body else {})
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

    def post_json(self, name: str, path: str, content: object) -> None:
        self.request(f"{self.cluster.url(name)}/api/{path}", json.dumps(content).encode(), JSON)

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


def view_a_storm(accident: Accident) -> None:
    """People and programs list everything while alerts begin."""
    if not accident.sent or accident.random.random() < 0.1:
        raise_alerts(accident)
    page = accident.random.choice(PAGES)
    accident.request(f"{accident.cluster.url('querier' if page.startswith('v1') else 'alertmanager')}/api/{page}")


def widen_rules(accident: Accident) -> None:
    """An exploded label in the input of the group `wide`, whose rules all keep it."""
    accident.push(next(accident.numbers), "wide", accident.draw_ids(2000, 200), wire.encode_sample(now_ms(), 1))
    time.sleep(0.2)


def graph_histograms(accident: Accident) -> None:
    """Graphs of native histograms that nothing aggregates."""
    if (batch := next(accident.numbers)) < 3:
        accident.push(batch, "durations", [str(one) for one in range(50)], encode_histogram(now_ms(), 60))
    now = time.time()
    url = accident.cluster.url("querier")
    accident.request(client.api_url(url, "query_range", query="durations", start=now, end=now + 240, step=1))


def discover_too_much(accident: Accident) -> None:
    """A job that finds more targets than the scraper has memory for."""
    if next(accident.numbers) == 0:
        address = f"{accident.cluster.host}:{HOOK_PORT}"
        ids = range(40 * accident.cluster.limit_mib)
        accident.cluster.set_discovered([{"targets": [address], "labels": {"id": str(one)}} for one in ids])
    accident.request(client.api_url(accident.cluster.url("querier"), "targets"))
    time.sleep(1)


def flood_alerts(accident: Accident) -> None:
    """Another server posts ever new alerts."""
    ids = accident.draw_ids(500, 100)
    alerts = [{"labels": {"alertname": "Posted", "id": one}, "annotations": {"text": one * 10}} for one in ids]
    accident.post_json("alertmanager", "v2/alerts", alerts)


def flood_silences(accident: Accident) -> None:
    """A script that creates a large silence in each round."""
    matchers = [{"name": "id", "value": one, "isRegex": False} for one in accident.draw_ids(1, 16)]
    times = {"startsAt": "2000-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z"}
    accident.post_json("alertmanager", "v2/silences", {"matchers": matchers, "createdBy": "a", "comment": "x" * 15_000, **times})


def flood_batch_jobs(accident: Accident) -> None:
    """A batch job with a new group for each run."""
    body = "".join(f'rows{{id="{one}"}} 1\n' for one in accident.draw_ids(200, 200)).encode()
    accident.request(f"{accident.cluster.url('querier')}/metrics/job/nightly/run/{next(accident.numbers)}", body, TEXT)


def flood_ha_pairs(accident: Accident) -> None:
    """An exporter's own label `cluster`, which makes each series an HA pair."""
    series = [{"__name__": "paired", "__replica__": "a", "cluster": one} for one in accident.draw_ids(100, 100)]
    accident.request(f"{accident.cluster.url('querier')}/api/v1/write", wire.one_sample_each(series, time.time()))


def flood_usage(accident: Accident) -> None:
    """Queries of ever new metric names, whose use the control group records."""
    query = " or ".join(f"m{one}" for one in accident.draw_ids(20, 200))
    accident.request(client.api_url(accident.cluster.url("querier"), "query", query=query))


def churn_deltas(accident: Accident) -> None:
    """OpenTelemetry's deltas with a request id."""
    point = {"timeUnixNano": str(time.time_ns()), "asDouble": 1}
    points = [point | {"attributes": [{"key": "id", "value": {"stringValue": one}}]} for one in accident.draw_ids(1000, 1000)]
    metric = {"name": "calls", "sum": {"aggregationTemporality": 1, "isMonotonic": True, "dataPoints": points}}
    accident.post_json("querier", "v1/otlp/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})


def flood_exemplars(accident: Accident) -> None:
    """Many exemplars with each sample, and a panel that shows them all."""
    time_ms = now_ms()
    sample = wire.encode_sample(time_ms, 1)
    for offset_ms, trace in enumerate(accident.draw_ids(20, 100), start=-20):
        sample += wire.field(3, wire.encode_labels({"trace_id": trace}) + b"\x18" + wire.varint(time_ms + offset_ms))
    accident.push(next(accident.numbers), "traced", accident.draw_ids(500, 16), sample)
    accident.request(client.api_url(accident.cluster.url("querier"), "query_exemplars", query="traced"))


def backfill_widely(accident: Accident) -> None:
    """A backfill of a rule that keeps every series of a growing input. Its exit code counts as a status."""
    batch = next(accident.numbers)
    accident.push(batch, "history", accident.draw_ids(5000, 200), wire.encode_sample(now_ms() - 600_000, 1))
    cluster = accident.cluster
    rules = [{"record": f"history:copy{batch}", "expr": "sum without (job) (history)"}]
    (cluster.directory / "backfill.yml").write_text(json.dumps({"groups": [{"name": "g", "interval": "15s", "rules": rules}]}))
    command = [str(cluster.norn), "backfill", "backfill.yml", "--start=15m", "--config.file=compactor.yml"]
    with (cluster.directory / "backfill.log").open("a") as log:
        try:
            timeout = REQUEST_TIMEOUT_SECONDS
            done = subprocess.run(
                command,
                cwd=cluster.directory,
                env=cluster.servers.variables,
                stdout=log,
                stderr=log,
                timeout=timeout,
                check=False,
            )
            accident.statuses[200 if done.returncode == 0 else 500] += 1
        except subprocess.TimeoutExpired:
            accident.statuses[0] += 1


# Each accident's step, and how many threads repeat it. Their number and order decide which ones a seed chooses.
ACCIDENTS: list[tuple[Callable[[Accident], None], int]] = [
    (explode_one_metric, 3),
    (explode_many_metrics, 3),
    (send_late, 3),
    (raise_alerts, 1),
    (grow_histograms, 3),
    (read_everything, 20),
    (leak_into_scrapes, 1),
    (view_a_storm, 8),
    (widen_rules, 1),
    (graph_histograms, 8),
    (discover_too_much, 1),
    (flood_alerts, 3),
    (flood_silences, 8),
    (flood_batch_jobs, 3),
    (flood_ha_pairs, 3),
    (flood_usage, 3),
    (churn_deltas, 3),
    (flood_exemplars, 3),
    (send_large_requests, 3),
    (backfill_widely, 1),
]
