#!/usr/bin/env python3
"""Moves a year of Thanos's history into Norn, and compares Grafana's queries with Prometheus and with Thanos's store gateway.

    bench/history.py prepare --data DIR --peers DIR [--days 396] [--series 1000] [--interval 120]
    bench/history.py measure --data DIR --peers DIR --norn PATH [--duckdb-python PATH]

The peers are `minio`, `thanos` and `prometheus`.
`prepare` writes raw blocks, and has Thanos compact and downsample them in MinIO. It leaves two buckets in DIR: `whole`, and `aged`, in which
Thanos's retention has ended the older raw and five-minute blocks. `measure` leaves them as they are. It exits with 1 if an answer is wrong.
"""

import argparse
import contextlib
import itertools
import json
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import client, processes, systems
from harness.command import parser_of
from harness.systems import System
from harness.wire import one_sample_each
from history_blocks import BLOCK_MS, CHUNK_SAMPLES, SERIES_PER_POD, write_blocks

HOUR = 3600
DAY = 24 * HOUR
TOLERANCE = 0.01
KEY = "history-bench"
PANELS = [
    "sum by (job) (rate(requests_total[$__rate_interval]))",
    "sum(rate(errors_total[$__rate_interval]))",
    "histogram_quantile(0.4, sum by (le) (rate(duration_seconds_bucket[$__rate_interval])))",
    "sum by (job) (avg_over_time(memory_bytes[$__interval]))",
    "max(max_over_time(memory_bytes[$__interval]))",
    "count(up)",
]
# Of errors, only the presence of each burst is judged. Prometheus misses those between two windows, and extrapolates the others by
# up to a scrape interval: less where the counter was zero, more where a pod begins or ends. Slots have the true increase.
BURSTS = "sum(increase(errors_total[$__interval]))"

# The values of each series by their time.
Graph = dict[str, dict[int, float]]


@dataclass
class History:
    """What `prepare` made; times in seconds."""

    start: int
    end: int
    series: int
    interval: int
    raw_from: int
    five_minutes_from: int

    def coarsest_at(self, seconds: int) -> int:
        return 1 if seconds >= self.raw_from else 300 if seconds >= self.five_minutes_from else HOUR


@dataclass
class View:
    name: str
    start: int
    end: int
    step: int


class Lab(processes.Lab):
    """Servers keep their files in DIR/run, which each step begins anew."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.data = args.data.resolve()
        shutil.rmtree(self.data / "run", ignore_errors=True)
        (self.data / "run").mkdir(parents=True)
        super().__init__(args.port, self.data / "run")
        self.args = args
        self.thanos = f"{args.peers}/thanos"
        self.minio = self.address()

    def bucket(self, name: str) -> str:
        config = {
            "bucket": name,
            "endpoint": self.minio,
            "region": "us-east-1",
            "insecure": True,
            "access_key": KEY,
            "secret_key": KEY,
        }
        (self.data / f"{name}.yml").write_text(json.dumps({"type": "S3", "config": config}))
        return str(self.data / f"{name}.yml")

    def run(self, name: str, *command: str) -> float:
        """Runs a command to its end; returns its processor seconds."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        with open(self.home / f"{name}.log", "w") as log:
            if subprocess.run(command, stdout=log, stderr=log, check=False).returncode != 0:
                sys.exit(f"{name} failed: see {log.name}")
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    @contextlib.contextmanager
    def store(self) -> Iterator[None]:
        settings = {"ROOT_USER": KEY, "ROOT_PASSWORD": KEY, "PROMETHEUS_AUTH_TYPE": "public", "UPDATE": "off", "BROWSER": "off"}
        minio = System(self, "minio")
        command = [f"{self.args.peers}/minio", "server", self.data / "minio", f"--address={self.minio}", "--quiet"]
        minio.spawn("server", command, {f"MINIO_{name}": value for name, value in settings.items()})
        minio.wait("readiness", lambda: client.send(f"http://{self.minio}/minio/health/cluster")[0] == 200)
        with stopping(minio):
            yield

    def bucket_reads(self) -> int:
        lines = client.get(f"http://{self.minio}/minio/metrics/v3/api/requests").decode().splitlines()
        reads = (line for line in lines if line.startswith("minio_api_requests_total") and "Object" in line and "Put" not in line)
        return sum(int(float(line.split()[-1])) for line in reads)


@contextlib.contextmanager
def stopping(system: System) -> Iterator[System]:
    yield system
    system.stop(how=signal.SIGTERM)


class Norn:
    """`norn standalone` with a bucket of its own, which keeps everything for ever."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab, self.name = lab, name
        self.grpc = lab.address()
        self.bucket = f"--objstore.config-file={lab.bucket(name)}"

    def running(self) -> contextlib.AbstractContextManager[System]:
        shutil.rmtree(self.lab.home / self.name / "data/cache", ignore_errors=True)
        flags = [self.bucket, "--storage.tsdb.retention.time=0d", f"--grpc.listen-address={self.grpc}"]
        # Thanos's Querier keeps no results either.
        flags += ["--query.result-cache-size=0B"]
        # As Thanos is set up here, it builds downsampled data early and prefers it.
        flags += ["--query.auto-downsampling", "--downsampling.5m-after=40h", "--downsampling.1h-after=10d"]
        config = {"norn": {"cluster": {"shards": self.lab.args.shards}}}
        return stopping(systems.standalone(self.lab, self.lab.args.norn, *flags, name=self.name, config=config))

    def take(self, bucket: str, start: int) -> tuple[float, float, float]:
        """Imports a bucket; returns the seconds on the clock, and the processor seconds of the import and of all that follows it."""
        with self.running() as server:
            # A shard's compaction begins with its first block, which these samples cause.
            for hours in (4, 0):
                series = ({"__name__": f"live_{number}"} for number in range(20 * self.lab.args.shards))
                server.write(one_sample_each(series, time.time() - hours * HOUR))
            server.settle()
            began, before = time.monotonic(), server.cpu()
            command = [
                "import",
                "tsdb",
                self.lab.bucket(bucket),
                self.bucket,
                f"--cluster.address={self.grpc}",
                f"--start={start}",
            ]
            importing = self.lab.run(f"import-{self.name}", self.lab.args.norn, *command)
            seconds = time.monotonic() - began
            server.settle()
            return seconds, importing, server.cpu() - before


def prepare(lab: Lab) -> None:
    args = lab.args
    if BLOCK_MS % (args.interval * 1000 * CHUNK_SAMPLES) or args.interval > 120 or (lab.data / "raw").exists():
        sys.exit("--interval must divide 1440 and be at most 120, and --data must be a new directory")
    now = int(time.time())
    end = (now - 6 * HOUR) * 1000 // BLOCK_MS * BLOCK_MS // 1000
    # Thanos makes no hours of a first block that is shorter than ten days, and its retention would end it.
    start = (end - args.days * DAY) // (14 * DAY) * 14 * DAY
    # Only a whole fortnight gets hours.
    five_minutes_from = end - max(args.days // 4, 16) * DAY
    history = History(start, end, args.series, args.interval, end - args.days // 13 * DAY, five_minutes_from)
    write_blocks(lab.data / "raw", start * 1000, end * 1000, args.series, args.interval * 1000)
    print(f"raw blocks: {time.process_time():.0f} processor s", flush=True)
    (lab.data / "minio/whole").mkdir(parents=True)
    whole = f"--objstore.config-file={lab.bucket('whole')}"
    with lab.store():
        lab.run("upload", lab.thanos, "tools", "bucket", "upload-blocks", whole, f"--path={lab.data}/raw", '--label=cluster="eu"')
        flags = [
            f"--data-dir={lab.data}/compact",
            f"--http-address={lab.address()}",
            "--consistency-delay=0s",
            "--delete-delay=0s",
        ]
        print(f"thanos compact: {lab.run('compact', lab.thanos, 'compact', whole, *flags):.0f} processor s", flush=True)
    shutil.copytree(lab.data / "minio/whole", lab.data / "minio/aged")
    with lab.store():
        flags = [f"--retention.resolution-raw={now - history.raw_from + HOUR}s", "--consistency-delay=0s"]
        flags += [f"--retention.resolution-5m={now - history.five_minutes_from + HOUR}s"]
        lab.run("retention", lab.thanos, "tools", "bucket", "retention", f"--objstore.config-file={lab.bucket('aged')}", *flags)
    (lab.data / "history.json").write_text(json.dumps(vars(history)))


def views_of(history: History) -> list[View]:
    """Returns Grafana's steps for about 1,000 points: first the views that end now, then two of the oldest data."""
    views = []
    for name, days, step, is_old in [
        ("day", 1, 120, False),
        ("month", 30, 1800, False),
        ("year", 365, 12 * HOUR, False),
        ("oldest day", 1, 120, True),
        ("oldest month", 30, HOUR, True),
    ]:
        first = history.start + DAY
        start = first if is_old else max(first, history.end - days * DAY)
        views.append(View(name, start, min(start + days * DAY, history.end), step))
    return views


def ask(server: System, panel: str, view: View, history: History) -> tuple[Graph, float]:
    """Returns a panel's graph and the seconds that it took."""
    rate_interval = max(view.step + history.interval, 4 * history.interval)
    query = panel.replace("$__rate_interval", f"{rate_interval}s").replace("$__interval", f"{view.step}s")
    parameters = {"query": query, "start": view.start, "end": view.end, "step": view.step}
    began = time.monotonic()
    text = client.get(client.api_url(server.url, "query_range", **parameters))
    seconds = time.monotonic() - began
    result = json.loads(text)["data"]["result"]
    return {one["metric"].get("job", ""): {int(at): float(value) for at, value in one["values"]} for one in result}, seconds


def compare(found: Graph, expected: Graph, panel: str, view: View, history: History) -> tuple[float, int, int]:
    """Returns the greatest error where windows are whole slots, and how many points and bursts are missing anywhere."""
    worst, points, bursts = 0.0, 0, 0
    for name, values in expected.items():
        ours = found.get(name, {})
        for at, value in values.items():
            slot = history.coarsest_at(at - view.step)
            is_whole = view.step % slot == 0
            points += at not in ours
            if "errors" in panel and value > 0 and (is_whole or at + slot <= view.end):
                # Within a slot, a graph shows the slot before.
                bursts += not any(ours.get(later, 0) > 0 for later in range(at, at + (1 if is_whole else slot + 1), view.step))
            if is_whole and at in ours and panel != BURSTS and ours[at] != value:
                worst = max(worst, abs(ours[at] - value) / max(abs(value), abs(ours[at])))
    return worst, points, bursts


def check_answers(lab: Lab, norn: Norn, history: History) -> bool:
    (lab.home / "prometheus").mkdir()
    (lab.home / "prometheus/data").symlink_to(lab.data / "raw")
    flags = ["--storage.tsdb.retention.time=100y", "--storage.tsdb.max-block-duration=2h", "--query.timeout=30m"]
    print("\n| against Prometheus | query | greatest error, % | missing points | missing bursts |\n|---|---|---|---|---|")
    is_right = True
    with stopping(systems.prometheus(lab, lab.args.peers, *flags)) as prometheus, norn.running() as server:
        for view, panel in itertools.product(views_of(history), [*PANELS, BURSTS]):
            expected = ask(prometheus, panel, view, history)[0]
            worst, points, bursts = compare(ask(server, panel, view, history)[0], expected, panel, view, history)
            is_right &= (
                (worst <= TOLERANCE or "errors" in panel) and points == bursts == 0 and (bool(expected) or panel == BURSTS)
            )
            print(f"| {view.name} | `{panel}` | {100 * worst:.2f} | {points} | {bursts} |", flush=True)
    return is_right


def thanos(lab: Lab) -> System:
    """Starts a store gateway without anything cached, and a Querier."""
    system = System(lab, "thanos")
    http, grpc = lab.address(), lab.address()
    flags = [f"--http-address={http}", f"--grpc-address={grpc}", f"--objstore.config-file={lab.bucket('aged')}"]
    system.serve(
        "store", http, [lab.thanos, "store", *flags, f"--data-dir={system.home}/store", "--ignore-deletion-marks-delay=0s"]
    )
    systems.thanos_querier(system, lab.args.peers, [grpc], "--query.auto-downsampling", "--query.timeout=30m")
    system.wait("the store gateway", lambda: grpc in json.dumps(system.ask("stores")))
    system.settle()
    return system


def time_view(lab: Lab, server: System, view: View, history: History) -> list[tuple[float, float]]:
    """Asks all panels in turn; returns their milliseconds and bucket requests: cold, and the median of the warm rounds."""
    rounds = []
    for _ in range(1 + lab.args.repeat):
        before = lab.bucket_reads()
        seconds = sum(ask(server, panel, view, history)[1] for panel in PANELS)
        rounds.append((1000 * seconds, float(lab.bucket_reads() - before)))
    return [rounds[0], (statistics.median(ms for ms, _ in rounds[1:]), statistics.median(reads for _, reads in rounds[1:]))]


def compare_speed(lab: Lab, norn: Norn, history: History) -> None:
    print(f"\n| {len(PANELS)} panels | Norn, ms | Thanos, ms | ratio | Norn, requests | Thanos, requests | ratio |")
    print("|---|---|---|---|---|---|---|")
    for view in views_of(history)[:3]:
        with norn.running() as server:
            server.settle()
            ours = time_view(lab, server, view, history)
        with stopping(thanos(lab)) as server:
            theirs = time_view(lab, server, view, history)
        for cache, own, other in zip(["cold", "warm"], ours, theirs):
            cells = (f"{a:.0f} | {b:.0f} | {a / max(b, 1):.2f}" for a, b in zip(own, other))
            print(f"| {view.name}, {cache} | {' | '.join(cells)} |", flush=True)


def check_export(lab: Lab, norn: Norn, history: History) -> bool:
    """Exports `up` from the bucket alone: DuckDB must count each sample once."""
    file = lab.data / "run/up.parquet"
    lab.run("export", lab.args.norn, "export", "parquet", norn.bucket, "--match=up", f"--output={file}")
    query = f"select sum(coalesce(count, 1)) from '{file}' where metric = 'up' and value = 1 and (labels->>'cluster') = 'eu'"
    counted = int(
        subprocess.check_output([lab.args.duckdb_python, "-c", f"import duckdb; print(duckdb.sql({query!r}).fetchall()[0][0])"])
    )
    expected = max(1, history.series // SERIES_PER_POD) * (history.end - history.start) // history.interval
    print(f"\nDuckDB counts {counted} of {expected} samples of up in the export")
    return counted == expected


def measure(lab: Lab) -> bool:
    history = History(**json.loads((lab.data / "history.json").read_text()))
    days = (history.end - history.start) // DAY
    imports = [("norn-tenth", "whole", max(1, days // 10)), ("norn-whole", "whole", days), ("norn-aged", "aged", days)]
    for name, _, _ in imports:
        shutil.rmtree(lab.data / "minio" / name, ignore_errors=True)
        (lab.data / "minio" / name).mkdir()
    with lab.store():
        print("| import | days | s | processor s of the import | of the cluster | of both, per day |\n|---|---|---|---|---|---|")
        for name, bucket, count in imports:
            norn = Norn(lab, name)
            seconds, importing, server = norn.take(bucket, history.end - count * DAY)
            print(
                f"| {bucket} | {count} | {seconds:.1f} | {importing:.1f} | {server:.1f} | {(importing + server) / count:.3f} |",
                flush=True,
            )
        is_right = check_answers(lab, norn, history)
        compare_speed(lab, norn, history)
        return (not lab.args.duckdb_python or check_export(lab, norn, history)) and is_right


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("step", choices=["prepare", "measure"])
    parser.add_argument("--data", type=Path, required=True)
    preparing, measuring = parser.add_argument_group("prepare"), parser.add_argument_group("measure")
    preparing.add_argument("--days", type=int, default=396)
    preparing.add_argument("--series", type=int, default=1000, help="at each time")
    preparing.add_argument("--interval", type=int, default=120, help="seconds between samples")
    measuring.add_argument("--duckdb-python", help="a Python that has the package duckdb; without it the export is not checked")
    measuring.add_argument("--shards", type=int, default=1)
    measuring.add_argument("--repeat", type=int, default=3, help="warm rounds")
    args = parser.parse_args()
    with Lab(args) as lab:
        if args.step == "prepare":
            prepare(lab)
        elif not measure(lab):
            sys.exit("some answers are wrong, see above")


if __name__ == "__main__":
    main()
