"""Calls every route and gRPC method over a large state, and fails where a process takes far more memory than it reserves.

usage: PYTHONPATH=bench:tests python3 -m overload.routes NORN

It needs the packages in requirements.txt. All processes are measured during each call, so what one asks of another counts too.
"""

import argparse
import itertools
import json
import random
import re
import shutil
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import client

from . import accidents
from .bystander import STORM_RULE, Bystander
from .calls import ENDLESS_METHODS, Call, build_bodies, list_grpc_calls, list_http_calls
from .processes import HOOK_PORT, INGESTERS, OTHERS, Cluster

LIMIT_MIB = 2048
# A process may grow by this many times what it reserves, and by the buffers of its connections.
FACTOR = 3
BUFFER_BYTES = 6 << 20
# A stream that stays open also has a queue of a few messages of 1 MiB.
STREAM_BUFFER_BYTES = 14 << 20
# Code that runs for the first time, and work beside the request, raise a peak too. So a route fails only if it does each time.
ATTEMPTS = 4
# The allocator returns freed pages at once, so the kernel's peak is that of the allocations.
ALLOCATOR = {"_RJEM_MALLOC_CONF": "dirty_decay_ms:0"}
FILLING_THREADS = 8
ALERTS = 6000
TARGETS = 2000
# What is not called. Any other route or method that no process accepts is a failure.
LEFT_OUT = [
    # It sends small events until the client leaves.
    "GET /api/v1/notifications/live",
    # Only a member can make their requests, and they change the cluster. The writes of other calls pass through most of them.
    r"/norn\..*\.(Raft/.*|Ingest/.*|Control/(Join|Heartbeat|Propose)|.*/Change|Usage/Note|Backfill/Replace)",
    # Their request is a compiled query. The queries of other calls pass through the first.
    r"/norn\..*\.(Store|Clusters)/Evaluate",
    # They name one small thing, which would have to exist.
    r"POST .*/\{id\}/cancel|GET /assets/.*|/norn\..*\.(Digests/Get|Sending/(Acknowledge|Resend|Skip))",
    # Norn has no snapshots.
    ".* /api/v1/admin/tsdb/snapshot",
]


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
        # This gives the gateway blocks.
        accidents.backfill_widely: 1,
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


def list_calls(cluster: Cluster) -> list[Call]:
    calls = list(list_grpc_calls(cluster))
    bodies = build_bodies()
    calls += [call for name in [INGESTERS[0], *OTHERS] for call in list_http_calls(cluster, name, bodies)]
    calls = [call for call in calls if not re.fullmatch("|".join(LEFT_OUT), call.name)]
    return sorted(calls, key=lambda call: call.is_destructive)


def read_peak_bytes(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) << 10


def read_requested_bytes(cluster: Cluster, name: str) -> float:
    return client.metric(cluster.url(name), "norn_memory_requested_bytes_total")


def measure(cluster: Cluster, call: Call) -> tuple[str, dict[str, int]]:
    """Returns why a call was refused, and by how many bytes each process grew at most."""
    pids = {name: process.child.pid for name, process in cluster.running.items()}
    for pid in pids.values():
        # This resets the peak to the present size: proc_pid_clear_refs(5).
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    before = {name: read_peak_bytes(pid) for name, pid in pids.items()}
    refusal = call.send()
    return refusal, {name: read_peak_bytes(pid) - before[name] for name, pid in pids.items()}


def find_excess(cluster: Cluster, call: Call, grown: dict[str, int]) -> list[str]:
    """Repeats a call during which processes have grown, and returns those that take too much each time."""
    path = f"{call.name} at {call.process}"
    buffer_bytes = STREAM_BUFFER_BYTES if call.name.endswith(ENDLESS_METHODS) else BUFFER_BYTES
    suspects = [name for name, size in grown.items() if size > buffer_bytes]
    for _ in range(ATTEMPTS):
        if not suspects:
            break
        before = {name: read_requested_bytes(cluster, name) for name in suspects}
        _, grown = measure(cluster, call)
        reserved = {name: read_requested_bytes(cluster, name) - before[name] for name in suspects}
        for name in suspects:
            print(f"  {path}: {name} took {grown[name] >> 20} MiB, and reserved {int(reserved[name]) >> 20}", flush=True)
        suspects = [name for name in suspects if grown[name] > FACTOR * reserved[name] + buffer_bytes]
    return [f"{path} takes memory in {name} that it does not reserve" for name in suspects]


def walk(cluster: Cluster, calls: list[Call]) -> list[str]:
    """Returns the failures."""
    failures = []
    refusals: dict[str, set[str]] = {}
    for call in calls:
        refusal, grown = measure(cluster, call)
        refusals.setdefault(call.name, set()).add(refusal)
        failures += find_excess(cluster, call, grown)
    return failures + [f"{name} is not covered: {sorted(reasons)}" for name, reasons in refusals.items() if all(reasons)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("norn", type=Path)
    norn = parser.parse_args().norn.resolve()
    directory = Path(tempfile.mkdtemp(prefix="overload-routes-"))
    cluster = Cluster(norn, directory, LIMIT_MIB, "2h")
    cluster.servers.variables |= ALLOCATOR
    cluster.has_all_routes = True
    bystander = Bystander(cluster)
    # Frequent evaluations would reserve memory during most requests, and hide what these take.
    (directory / "rules.yml").write_text(json.dumps({"groups": [{"name": "storm", "interval": "40s", "rules": [STORM_RULE]}]}))
    try:
        add_targets(cluster)
        cluster.start_all()
        fill(cluster)
        calls = list_calls(cluster)
        failures = walk(cluster, calls)
        cluster.check()
    finally:
        bystander.close()
        cluster.close()
    shutil.rmtree(directory)
    print("\n".join(failures) or f"{len({call.name for call in calls})} routes and methods keep within what they reserve")
    sys.exit(bool(failures))


main()
