"""Reads every route of every role over a large state, and fails where a process takes far more memory than it reserves.

usage: PYTHONPATH=bench:tests python3 -m overload.routes NORN

The routes and their parameters come from each process's OpenAPI document, so a new one is covered without being listed. All processes are
measured during each request, which covers the gRPC methods behind a route.
"""

import argparse
import itertools
import json
import random
import re
import shutil
import sys
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import client

from . import accidents
from .bystander import STORM_RULE, Bystander
from .processes import HOOK_PORT, INGESTERS, OTHERS, Cluster

LIMIT_MIB = 2048
# A process may grow by this many times what it reserves, and by the buffers of its connections.
FACTOR = 3
BUFFER_BYTES = 6 << 20
# Code that runs for the first time, and work beside the request, raise a peak too. So a route fails only if it does each time.
ATTEMPTS = 4
# The allocator returns freed pages at once, so the kernel's peak is that of the allocations.
ALLOCATOR = {"_RJEM_MALLOC_CONF": "dirty_decay_ms:0"}
FILLING_THREADS = 8
ALERTS = 6000
TARGETS = 2000
SELECTOR = '{job="state"}'
# It sends events until the client leaves.
ENDLESS = "/api/v1/notifications/live"


def complete_step(cluster: Cluster, step: Callable[[accidents.Accident], None], number: int) -> None:
    """Repeats one step of an accident until all its requests succeed."""

    def attempt() -> bool:
        accident = accidents.Accident(cluster, "state", random.Random(number), itertools.count(number))
        step(accident)
        return set(accident.statuses) <= {200, 202, 204}

    cluster.until(step.__name__, attempt)


def add_targets(cluster: Cluster) -> None:
    labels = {f"__meta_label_{number}": "x" * 50 for number in range(30)}
    address = f"{cluster.host}:{HOOK_PORT}"
    cluster.set_discovered([{"targets": [address], "labels": labels | {"id": str(one)}} for one in range(TARGETS)])
    # Reading the file again would raise the peak of the scraper.
    cluster.discovery_interval = "1h"


def fill(cluster: Cluster) -> None:
    steps = {
        accidents.flood_silences: 400,
        accidents.flood_batch_jobs: 2,
        accidents.explode_many_metrics: 10,
        accidents.flood_exemplars: 2,
        accidents.flood_alerts: 6,
        accidents.raise_alerts: ALERTS // 2000,
    }
    with ThreadPoolExecutor(FILLING_THREADS) as threads:
        for step, count in steps.items():
            list(threads.map(partial(complete_step, cluster, step), range(count)))
    url = cluster.url("querier")
    cluster.until("the alerts", lambda: len(client.ask(url, "alerts")["alerts"]) >= ALERTS)
    cluster.until("the targets", lambda: len(client.ask(url, "targets")["activeTargets"]) > TARGETS)


def list_reads(url: str) -> Iterator[str]:
    """Returns the path of each route that takes GET, with parameters that select as much as they can."""
    document = json.loads(client.get(f"{url}/api/v1/openapi.yaml"))
    now = time.time()
    values = {"query": SELECTOR, "match[]": SELECTOR, "start": now - 600, "end": now, "step": 60, "label": "id"}
    for route in document["x-routes"]:
        if "GET" in route["methods"] and route["path"] != ENDLESS:
            operation = document["paths"].get(route["path"].removeprefix("/api/v1"), {}).get("get")
            required = [one["name"] for one in operation["parameters"] if one["required"]] if operation else values
            parameters = urllib.parse.urlencode({name: values.get(name, "1") for name in required})
            yield re.sub(r"\{.*?\}", "id", route["path"]) + "?" + parameters


def read_peak_bytes(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) << 10


def read_requested_bytes(cluster: Cluster, name: str) -> float:
    return client.metric(cluster.url(name), "norn_memory_requested_bytes_total")


def measure(cluster: Cluster, url: str) -> tuple[int, dict[str, int]]:
    """Returns the status of a request, and by how many bytes each process grew at most."""
    pids = {name: process.child.pid for name, process in cluster.running.items()}
    for pid in pids.values():
        # This resets the peak to the present size: proc_pid_clear_refs(5).
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    before = {name: read_peak_bytes(pid) for name, pid in pids.items()}
    status, _ = client.send(url)
    return status, {name: read_peak_bytes(pid) - before[name] for name, pid in pids.items()}


def find_excess(cluster: Cluster, url: str) -> list[str]:
    """Returns the processes that take too much for a request."""
    path = urllib.parse.urlsplit(url).path
    status, grown = measure(cluster, url)
    if status >= 400:
        print(f"  {path} is not covered: status {status}", flush=True)
    suspects = [name for name, size in grown.items() if size > BUFFER_BYTES]
    for _ in range(ATTEMPTS):
        if not suspects:
            break
        before = {name: read_requested_bytes(cluster, name) for name in suspects}
        _, grown = measure(cluster, url)
        reserved = {name: read_requested_bytes(cluster, name) - before[name] for name in suspects}
        for name in suspects:
            print(f"  {path}: {name} took {grown[name] >> 20} MiB, and reserved {int(reserved[name]) >> 20}", flush=True)
        suspects = [name for name in suspects if grown[name] > FACTOR * reserved[name] + BUFFER_BYTES]
    return [f"{path} takes memory in {name} that it does not reserve" for name in suspects]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("norn", type=Path)
    norn = parser.parse_args().norn.resolve()
    directory = Path(tempfile.mkdtemp(prefix="overload-routes-"))
    cluster = Cluster(norn, directory, LIMIT_MIB, "2h")
    cluster.environment |= ALLOCATOR
    bystander = Bystander(cluster)
    # Frequent evaluations would reserve memory during most requests, and hide what these take.
    (directory / "rules.yml").write_text(json.dumps({"groups": [{"name": "storm", "interval": "40s", "rules": [STORM_RULE]}]}))
    try:
        add_targets(cluster)
        cluster.start_all()
        fill(cluster)
        urls = [cluster.url(name) + path for name in [INGESTERS[0], *OTHERS] for path in list_reads(cluster.url(name))]
        failures = [failure for url in urls for failure in find_excess(cluster, url)]
        cluster.check()
    finally:
        bystander.close()
        cluster.close()
    shutil.rmtree(directory)
    print("\n".join(failures) or f"{len(urls)} routes keep within what they reserve")
    sys.exit(bool(failures))


main()
