"""Gives a data set to the systems, each of which ends up as if it had received the samples when they were new.

1. VictoriaMetrics, which takes samples in any order, gets them and evaluates the recording rules over the last hours.
2. The other peers get the samples and those results, hour by hour.
3. Norn imports Prometheus's blocks day by day, which is how its compactor would have merged them, and gets the rest by remote write.
"""

# mypy: disable-error-code="import-not-found"

import argparse
import itertools
import pickle
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
from harness import client
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import System
from harness.wire import encode_labels

from .files import Files
from .samples import DAY, HOUR, MINUTE, STALE, Data, encode_floats, requests
from .store import Store, is_norn, start

# Every data set ends at 13:30 UTC. Norn's last block then ends at noon, as far back as it does on average.
END_OF_DAY_MS = 13 * HOUR + 30 * MINUTE
BLOCKS_END_OF_DAY_MS = 12 * HOUR
IMPORT_END_OF_DAY_MS = 8 * HOUR
# The samples of a live run follow the end, and must not lie in the future.
AGE_MS_MIN = 15 * MINUTE
PROMETHEUS_HEAD_MS = 4 * HOUR
RECORDED_SECONDS = 3 * 3600
RULE_INTERVAL_SECONDS = 30
# When in each interval the rules are evaluated.
RULE_PHASE_SECONDS = 7
# VictoriaMetrics finds new series only after this time, even after a flush.
INDEX_DELAY_SECONDS = 3

# Remote writes, each with the start of its hour.
Writes = list[tuple[int, bytes]]


def latest_end() -> int:
    """Returns the end for a new data set, in seconds."""
    return ((int(time.time()) * 1000 - AGE_MS_MIN - END_OF_DAY_MS) // DAY * DAY + END_OF_DAY_MS) // 1000


def results_of(victoria: System, rule: Any, end: int) -> Iterator[tuple[int, bytes]]:
    """Yields the encoded series of a recording rule, for each hour."""
    times = {"start": end - RECORDED_SECONDS + RULE_PHASE_SECONDS, "end": end, "step": RULE_INTERVAL_SECONDS}
    for series in victoria.ask("query_range", query=rule["expr"], nocache=1, **times)["result"]:
        labels = encode_labels({"cluster": "prod"} | series["metric"] | rule.get("labels", {}) | {"__name__": rule["record"]})
        points = np.array(series["values"], float)
        if (stale_at := points[-1, 0] + RULE_INTERVAL_SECONDS) < end:
            points = np.vstack([points, [stale_at, STALE]])
        times_ms = np.round(points[:, 0] * 1000).astype(np.int64)
        for hour in np.unique(times_ms // HOUR).tolist():
            is_inside = times_ms // HOUR == hour
            yield hour * HOUR, labels + encode_floats(times_ms[is_inside], points[is_inside, 1]).tobytes()


def record(victoria: System, files: Files, data: Data) -> Writes:
    """Evaluates the recording rules whose results the data set lacks, each after those that it reads, and writes the results."""
    waiting = [rule for rule in files.rules() if "record" in rule and rule["record"] not in data.names]
    recorded: Writes = []
    while waiting:
        client.get(f"{victoria.url}/internal/force_flush")
        time.sleep(INDEX_DELAY_SECONDS)
        missing = {rule["record"] for rule in waiting}
        ready = [rule for rule in waiting if missing.isdisjoint(re.findall(r"[\w:]+", rule["expr"]))]
        if not ready:
            sys.exit(f"these rules read one another's results in a circle: {sorted(missing)}")
        waiting = [rule for rule in waiting if rule not in ready]
        by_hour: dict[int, list[bytes]] = {}
        for rule in ready:
            for hour, series in results_of(victoria, rule, data.end // 1000):
                by_hour.setdefault(hour, []).append(series)
        for hour, all_series in sorted(by_hour.items()):
            for request in requests(all_series):
                victoria.write(request)
                recorded.append((hour, request))
    return recorded


def import_days(norn: System, blocks: Path, first_ms: int, until_ms: int) -> None:
    binary, *words = next(iter(norn.commands.values()))
    if isinstance(norn, LocalCluster):
        target = [f"--config.file={norn.config('querier-0')}"]
    else:
        grpc = next(word for word in words if word.startswith("--grpc.")).split("=")[1]
        target = [f"--cluster.address={grpc}", f"--data.dir={norn.home}/data"]
    for day in range(first_ms // DAY * DAY, until_ms, DAY):
        times = [f"--start={day // 1000}", f"--end={min(day + DAY, until_ms) // 1000}"]
        command = [binary, "import", "tsdb", str(blocks), *target, *times]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def wait_for_blocks(system: System, head_start_ms: int) -> None:
    system.wait("blocks", lambda: system.ask("status/tsdb")["headStats"]["minTime"] >= head_start_ms)


def fill(system: System, store: Store, writes: Writes) -> None:
    midnight_ms = store.end * 1000 - END_OF_DAY_MS
    written_from_ms = midnight_ms + IMPORT_END_OF_DAY_MS if is_norn(system.name) else 0
    if writes[0][0] < written_from_ms:
        import_days(system, store.directory / "prometheus/data", writes[0][0], written_from_ms)
    for hour, requests_of_hour in itertools.groupby(writes, key=lambda write: write[0]):
        if hour < written_from_ms:
            continue
        # Each block costs Prometheus a look at every series in its head, so the writes must not run weeks ahead.
        if system.name == "prometheus" and hour % DAY == 0 and hour > writes[0][0]:
            wait_for_blocks(system, hour - PROMETHEUS_HEAD_MS)
        for _, request in requests_of_hour:
            system.write(request)
    if not system.name.startswith("victoria"):
        # Norn's heads keep the last hour of a block.
        wait_for_blocks(system, midnight_ms + BLOCKS_END_OF_DAY_MS - HOUR)


def load(store: Store, args: argparse.Namespace) -> None:
    """Loads the systems that the directory does not have yet."""
    data = store.data()
    writes = list(data.hours(0, data.end))
    active = sum(series.start < data.end <= series.end for series in data.series)
    print(f"{store.data_set}: {len(data.series):,} series, {active:,} of them at the end; {data.samples_encoded:,} samples")
    store.variables = data.variables
    recorded = store.directory / "victoria/recorded.pickle"
    for name in dict.fromkeys(["victoria", "prometheus", *args.systems]):
        if store.is_loaded(name):
            continue
        shutil.rmtree(store.directory / name, ignore_errors=True)
        with Lab(args.port, store.directory, poll_seconds=0.5) as lab:
            system = start(lab, name, args)
            if isinstance(system, LocalCluster):
                store.ports += [int(system.address(member, "grpc").split(":")[1]) for member in system.running]
            store.save()
            if name == "victoria":
                fill(system, store, writes)
                recorded.write_bytes(pickle.dumps(record(system, Files(store.files), data)))
            else:
                fill(system, store, sorted(writes + pickle.loads(recorded.read_bytes()), key=lambda write: write[0]))
            system.settle()
            print(f"{name} is loaded, with {system.cpu():.0f} processor seconds", flush=True)
            # The peers flush when they stop. Norn has nothing to flush, and a whole cluster has nobody to hand over to.
            system.stop(how=signal.SIGKILL if isinstance(system, LocalCluster) else signal.SIGTERM)
            # Norn's logs are mostly zeros, which each copy would have to read.
            for segment in system.home.rglob("*.wal"):
                subprocess.run(["fallocate", "--dig-holes", segment], check=True)
            system.file("loaded", "")
