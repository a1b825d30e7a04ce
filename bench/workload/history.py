"""A month of pods that is too large for Python, and its way into each system. Times are in milliseconds.

The generator in history_generator/ makes the samples. VictoriaMetrics gets all by remote write. Norn gets them in two parts, so
that each of its blocks is written by the code that writes it in production:

1. The current fortnight arrives by remote write. Ingesters cut blocks, which the compactor merges into eight hours and a day.
2. Each earlier day is imported as one block, and the compactor merges those into fortnights if the retention allows.
"""

import dataclasses
import itertools
import json
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import client
from harness.cluster import LocalCluster
from harness.systems import System

from .load import AGE_MS_MIN, END_OF_DAY_MS, INDEX_DELAY_SECONDS, wait_for_blocks
from .samples import DAY, HOUR

GENERATOR_SOURCE = Path(__file__).parent.parent / "history_generator/main.rs"
FORTNIGHT = 14 * DAY
SHARDS = 3
COUNTERS_PER_POD = 2
BUCKETS_PER_POD = 12
# By then the ingesters have cut the window that ended before.
CUT_DELAY = HOUR
EIGHT_HOURS_LEVEL = 1
DAY_LEVEL = 2
FORTNIGHT_LEVEL = 3
# No block is longer than a tenth of the retention.
FORTNIGHT_RETENTION_DAYS_MIN = 140
COMPACTOR = "compactor-0"


@dataclasses.dataclass(frozen=True)
class Shape:
    """The series at a time, and how they are scraped, replaced and kept."""

    containers: int = 600
    counters: int = 600
    buckets: int = 4800
    constants: int = 0
    life_hours: int = 72
    interval_seconds: int = 30
    retention_days: int = 365


class History:
    """A directory with the description of a history, its generator, its days as blocks, and a subdirectory for each system."""

    def __init__(self, directory: Path, chosen: Mapping[str, int]) -> None:
        """Opens or creates the directory. `chosen` has some fields of `Shape`."""
        self.directory = directory.resolve()
        self.generator = self.directory / "generator"
        description = self.directory / "history.json"
        if not description.exists():
            self.create(description, Shape(**chosen))
        stored = json.loads(description.read_text())
        self.shape = Shape(**stored["shape"])
        if dataclasses.replace(self.shape, **chosen) != self.shape:
            sys.exit(f"{directory} has another history, {stored['shape']}: choose a new directory")
        self.fortnight_start: int = stored["fortnight_start"]
        self.end = self.fortnight_start + DAY + END_OF_DAY_MS
        # The oldest fortnight needs samples on two days, or the compactor would have nothing to merge.
        self.start = self.fortnight_start - 29 * DAY - HOUR

    def create(self, description: Path, shape: Shape) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        if any(self.directory.iterdir()):
            sys.exit(f"{self.directory} holds other files: choose a new directory")
        subprocess.run(["rustc", "-O", "--edition=2024", "-o", self.generator, GENERATOR_SOURCE], check=True)
        latest = int(time.time()) * 1000 - AGE_MS_MIN - END_OF_DAY_MS - DAY
        description.write_text(json.dumps({"shape": vars(shape), "fortnight_start": latest // FORTNIGHT * FORTNIGHT}))

    def build_command(self, output: str, start: int, end: int) -> list[str]:
        shape = self.shape
        groups = [
            f"memory:{shape.containers}:{self.start}",
            f"requests:{shape.counters // COUNTERS_PER_POD}:{self.start}",
            f"latency:{shape.buckets // BUCKETS_PER_POD}:{self.end - 7 * DAY - 2 * HOUR}",
            f"info:{shape.constants}:{self.start}",
        ]
        return list(
            map(str, [self.generator, output, start, end, shape.interval_seconds * 1000, shape.life_hours * HOUR, *groups])
        )

    def write(self, system: System, start: int, end: int, length: int) -> None:
        """Sends a range by remote write, in parts of a length."""
        for first in range(start, end, length):
            command = self.build_command("writes", first, min(first + length, end))
            with subprocess.Popen(command, stdout=subprocess.PIPE) as generator:
                assert generator.stdout
                while size := generator.stdout.read(4):
                    system.write(generator.stdout.read(int.from_bytes(size, "little")))
            if generator.returncode:
                sys.exit(f"the generator exited with {generator.returncode}")

    def generate_blocks(self) -> Path:
        """Returns a directory with the days before the current fortnight as blocks of Prometheus, which are made only once."""
        blocks = self.directory / "blocks"
        if blocks.exists():
            return blocks
        # The first block begins with its fortnight, so that a column of the merged block is a day, as in all others.
        borders = [self.start // FORTNIGHT * FORTNIGHT, *range(self.start + HOUR, self.fortnight_start + 1, DAY)]
        with tempfile.TemporaryDirectory(dir=self.directory) as unfinished:
            for start, end in itertools.pairwise(borders):
                subprocess.run([*self.build_command("block", start, end), f"{unfinished}/blocks"], check=True)
            # Another run may have loaded another system meanwhile.
            if not blocks.exists():
                shutil.move(f"{unfinished}/blocks", blocks)
        return blocks


@contextmanager
def report_step(system: System, step: str) -> Iterator[None]:
    """Prints what a step of a load took, with the commands that it ran."""

    def read_processor_seconds() -> float:
        own = (resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
        return system.cpu() + sum(usage.ru_utime + usage.ru_stime for usage in own)

    began, before = time.monotonic(), read_processor_seconds()
    yield
    times = f"{time.monotonic() - began:.0f} s, and {read_processor_seconds() - before:.1f} processor seconds"
    print(f"{system.name}: {step} took {times}", file=sys.stderr)


def load_victoria(history: History, victoria: System) -> dict[str, float]:
    """Returns the figures of its storage."""
    with report_step(victoria, "writing and merging"):
        history.write(victoria, history.start // DAY * DAY, history.end, DAY)
        client.get(f"{victoria.url}/internal/force_flush")
        time.sleep(INDEX_DELAY_SECONDS)
        victoria.wait("merges", lambda: not victoria.metric("server", "vm_active_merges"))
    figures = {"samples": victoria.metric("server", "vm_rows_added_to_storage_total")}
    figures["stored MB"] = victoria.metric("server", "vm_data_size_bytes") / 1e6
    victoria.stop(how=signal.SIGTERM)
    return figures


def list_blocks(cluster: LocalCluster) -> list[Any]:
    """Returns the active blocks."""
    source = [f"--objstore.dir={cluster.home}/objects", f"--cluster.address={cluster.address('ingester-0', 'grpc')}"]
    blocks = json.loads(subprocess.check_output([cluster.norn, "bucket", "ls", "--output=json", *source]))
    return [block for block in blocks if block["state"] == "active"]


def wait_for_level(cluster: LocalCluster, start: int, end: int, level: int) -> None:
    """Waits until all shards have blocks up to the end of a range, and all blocks in it have a level."""

    def is_merged() -> bool:
        blocks = [block for block in list_blocks(cluster) if start < block["end_ms"] <= end]
        complete_shards = {block["shard"] for block in blocks if block["end_ms"] == end}
        return len(complete_shards) == SHARDS and all(block["level"] == level for block in blocks)

    cluster.wait(f"blocks of level {level}", is_merged)


def count_samples(cluster: LocalCluster, end: int) -> int:
    """Returns the samples of the blocks up to a time."""
    return sum(block["samples"] for block in list_blocks(cluster) if block["end_ms"] <= end)


def write_current_fortnight(history: History, cluster: LocalCluster) -> float:
    """Returns the compactor's processor nanoseconds for each sample of the first day."""
    start = history.fortnight_start
    written = start
    before = cluster.cpu(COMPACTOR)
    # A backlog would be merged at once, without the blocks of eight hours in between.
    for hours, level in (8, EIGHT_HOURS_LEVEL), (16, EIGHT_HOURS_LEVEL), (24, DAY_LEVEL):
        border = start + hours * HOUR
        history.write(cluster, written, border + CUT_DELAY, HOUR)
        written = border + CUT_DELAY
        wait_for_level(cluster, start, border, level)
    day_ns = (cluster.cpu(COMPACTOR) - before) * 1e9 / count_samples(cluster, start + DAY)
    history.write(cluster, written, history.end, HOUR)
    wait_for_level(cluster, start + DAY, start + DAY + 8 * HOUR, EIGHT_HOURS_LEVEL)
    return day_ns


def merge_fortnights(history: History, cluster: LocalCluster) -> float:
    """Returns the compactor's processor nanoseconds for each sample of the imported days."""
    with report_step(cluster, "merging them"):
        cluster.start(COMPACTOR)
        wait_for_level(cluster, 0, history.fortnight_start, FORTNIGHT_LEVEL)
    fortnight_ns = cluster.cpu(COMPACTOR) * 1e9 / count_samples(cluster, history.fortnight_start)
    cluster.stop(COMPACTOR, how=signal.SIGTERM)
    return fortnight_ns


def load_cluster(history: History, cluster: LocalCluster) -> dict[str, float]:
    """Returns the figures of its blocks and its compactor."""
    cluster.start(COMPACTOR)
    cluster.wait_ready()
    with report_step(cluster, "writing and merging the current fortnight"):
        day_ns = write_current_fortnight(history, cluster)
    # It would merge a fortnight again after each imported day.
    cluster.stop(COMPACTOR, how=signal.SIGTERM)
    with report_step(cluster, "generating the earlier days"):
        blocks = history.generate_blocks()
    with report_step(cluster, "importing them"):
        command = [cluster.norn, "import", "tsdb", str(blocks), f"--config.file={cluster.config('querier-0')}"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    fortnight_ns = merge_fortnights(history, cluster) if history.shape.retention_days >= FORTNIGHT_RETENTION_DAYS_MIN else 0
    # The last block ends at noon, and the heads keep its last hour.
    wait_for_blocks(cluster, history.end - END_OF_DAY_MS + 11 * HOUR)
    return {
        "samples": count_samples(cluster, history.end),
        "stored MB": sum(block["bytes"] for block in list_blocks(cluster)) / 1e6,
        "the compactor's ns for a sample": day_ns + fortnight_ns,
        "of those, up to a day": day_ns,
        "from days to a fortnight": fortnight_ns,
    }
