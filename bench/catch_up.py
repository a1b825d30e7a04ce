#!/usr/bin/env python3
"""A vmagent sends hours of backlog from its disk to `norn cluster`, while another sender is up to date and an ingester is killed.

    bench/catch_up.py --norn PATH --peers DIR [--series 100000] [--hours 6] [--interval 60]

1. The usual memory: a cluster gets the same series in order, for the last hour of a window and the half hour until its block.
2. Beside a new cluster, vmagent is given the backlog while the ingester that it writes to is down, and is stopped: its queue is on disk.
3. That cluster cuts every window that is over. vmagent starts again, and at a third of its queue an ingester is killed and restarted.
4. When the late heads have become blocks, the peak of memory is read, and every sample is counted.

Fails unless all samples are stored, the other sender saw no error, and no ingester's peak of resident memory was above 1.5 times the
usual peak.
"""

import argparse
import json
import random
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from harness import client
from harness.cluster import LaunchedCluster
from harness.command import parser_of
from harness.processes import Lab
from harness.systems import System
from harness.wire import one_sample_each

# A late head is cut after a quiet minute, unless it is small.
BLOCKS_WAIT_SECONDS_MAX = 120
LIVE_SECONDS = 3600
WINDOW_SECONDS = 2 * 3600
ALLOWANCE_SECONDS = 30 * 60
MEMORY_RATIO_MAX = 1.5
METRICS = 50
BODIES = 7
STEADY_SERIES = 200
INGESTERS = ["ingester-0", "ingester-1", "ingester-2"]


def write_steady(url: str, seconds: float) -> None:
    """Writes one sample of each series of the sender that is up to date."""
    client.write(url, one_sample_each(({"__name__": "steady", "i": str(number)} for number in range(STEADY_SERIES)), seconds))


class SteadySender(threading.Thread):
    """Writes current samples twice a second, without retries."""

    def __init__(self, url: str) -> None:
        super().__init__(daemon=True)
        self.url = url
        self.stopping = threading.Event()
        self.errors: list[str] = []
        self.seconds: list[float] = []

    def run(self) -> None:
        while not self.stopping.wait(0.5):
            began = time.time()
            try:
                write_steady(self.url, began)
            except OSError as error:
                self.errors.append(str(error))
            self.seconds.append(time.time() - began)


class Cluster(LaunchedCluster):
    killed_peak_mib = 0.0

    def total(self, name: str, label: str = "") -> float:
        return sum(self.metric(ingester, name, label) for ingester in INGESTERS)

    def has_published(self) -> bool:
        return all(shard.get("publishedUntil") for shard in self.ask("status/cluster")["shards"])

    def peak_mib(self) -> float:
        """Returns the highest peak of resident memory among the ingesters."""
        return max(self.killed_peak_mib, *(self.megabytes("VmHWM", name) for name in INGESTERS))

    def kill_and_restart(self, name: str) -> None:
        self.killed_peak_mib = self.peak_mib()
        self.stop_member(name, signal.SIGKILL)
        time.sleep(5)
        self.start_member(name, self.commands[name][0])

    def count(self, times: range) -> int:
        queries = (f"sum(count_over_time(backlog_{number}[{times.stop - times.start + 1}s]))" for number in range(METRICS))
        return round(sum(self.number(query, time=times.stop) for query in queries))


class Agent(System):
    """A vmagent with default queues, whose directory outlives its runs."""

    def __init__(self, lab: Lab, args: argparse.Namespace, target: str) -> None:
        super().__init__(lab, "agent")
        self.address = lab.address()
        self.series: int = args.series
        self.command = [f"{args.peers}/vmagent", f"-httpListenAddr={self.address}", f"-remoteWrite.tmpDataPath={self.home}/queue"]
        self.command += [f"-remoteWrite.url={target}", "-remoteWrite.forcePromProto"]

    @contextmanager
    def runs(self) -> Iterator[None]:
        self.url = self.serve("vmagent", self.address, self.command)
        self.wait_ready()
        yield
        self.stop(how=signal.SIGTERM)

    def scrape(self, times: range) -> None:
        """Gives it one sample of each series at each time."""
        chance = random.Random(1)
        names = [
            f'backlog_{i % METRICS}{{job="edge",instance="host-{i // 1000}:9100",path="/api/{i // METRICS % 20}",zone="z{i // 1000 % 3}"}}'
            for i in range(self.series)
        ]
        bodies = ["".join(f"{name} {chance.randrange(10_000)}\n" for name in names).encode() for _ in range(BODIES)]
        for number, seconds in enumerate(times):
            client.get(client.api_url(self.url, "import/prometheus", timestamp=seconds * 1000), bodies[number % BODIES])

    def pending_bytes(self) -> float:
        return self.metric("vmagent", "vmagent_remotewrite_pending_data_bytes")


def last_window_end() -> int:
    """Returns the end of the last window that a cluster with current samples has cut."""
    return (int(time.time()) - ALLOWANCE_SECONDS) // WINDOW_SECONDS * WINDOW_SECONDS


def usual_peak(args: argparse.Namespace) -> float:
    """Returns the peak of memory without late samples."""
    with Lab(args.port) as lab:
        # Samples of its own scrapes would have the window cut early, and the rest would be late.
        cluster = Cluster(lab, args.norn, config={"scrape_configs": [{"job_name": "norn"}]})
        agent = Agent(lab, args, cluster.write_urls[0])
        end = last_window_end()
        with agent.runs():
            agent.scrape(range(end - LIVE_SECONDS, end + ALLOWANCE_SECONDS, args.interval))
            agent.scrape(range(end + ALLOWANCE_SECONDS, end + ALLOWANCE_SECONDS + 1))
            cluster.wait("an empty queue", lambda: agent.pending_bytes() == 0)
            cluster.wait("the blocks of the window", cluster.has_published)
        return cluster.peak_mib()


def cut_windows(cluster: Cluster, target: str) -> None:
    """Has every shard cut the last window that is over, as those do that others kept writing to."""
    write_steady(target, last_window_end() - 1)
    write_steady(target, time.time())
    cluster.wait("a cut", cluster.has_published)


def catch_up(args: argparse.Namespace) -> dict[str, Any]:
    with Lab(args.port) as lab:
        cluster = Cluster(lab, args.norn)
        target = cluster.write_urls[0]
        # The backlog ends where the cut windows do, so that all of it is late at any time of day.
        times = range(last_window_end() - int(args.hours * 3600), last_window_end(), args.interval)
        sent = args.series * len(times)
        agent = Agent(lab, args, target)
        cluster.stop_member(INGESTERS[0], signal.SIGTERM)
        with agent.runs():
            agent.scrape(times)
        cluster.start_member(INGESTERS[0], args.norn)
        cut_windows(cluster, target)
        blocks_before = len(cluster.ask("status/blocks")["blocks"])
        steady = SteadySender(target)
        steady.start()
        began = time.time()
        with agent.runs():
            cluster.wait("a third of the queue", lambda: cluster.total("norn_ingester_samples_total", "accepted") >= sent / 3)
            victim = max(INGESTERS[1:], key=lambda name: cluster.metric(name, "norn_ingester_shard_is_leader"))
            pending_at_kill = agent.pending_bytes()
            cluster.kill_and_restart(victim)
            cluster.wait("an empty queue", lambda: agent.pending_bytes() == 0)
            seconds = time.time() - began
            main_bytes, late_bytes = (
                cluster.metric(INGESTERS[0], f"norn_ingester_shard_{name}") for name in ("bytes", "late_bytes")
            )
            deadline = time.time() + BLOCKS_WAIT_SECONDS_MAX
            cluster.wait("blocks", lambda: cluster.total("norn_ingester_shard_late_samples") == 0 or time.time() > deadline)
            dropped = agent.metric("vmagent", "vmagent_remotewrite_packets_dropped_total")
        peak_mib = cluster.peak_mib()
        steady.stopping.set()
        steady.join()
        return {
            "sent": sent,
            "stored": cluster.count(times),
            "seconds": round(seconds),
            "bytes queued at the kill": pending_at_kill,
            "requests dropped": dropped,
            "batches deferred": cluster.total("norn_ingester_late_batches_deferred_total"),
            "left in late heads": cluster.total("norn_ingester_shard_late_samples"),
            "blocks": len(cluster.ask("status/blocks")["blocks"]) - blocks_before,
            "steady errors": steady.errors,
            "steady longest s": round(max(steady.seconds), 2),
            "main heads MiB": round(main_bytes / 2**20),
            "late heads with their files MiB": round(late_bytes / 2**20),
            "peak MiB": round(peak_mib),
        }


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--hours", type=float, default=6)
    parser.add_argument("--interval", type=int, default=60, help="seconds between two samples of a series")
    args = parser.parse_args()
    usual = usual_peak(args)
    result = catch_up(args)
    ratio = result["peak MiB"] / usual
    print(json.dumps({**result, "usual peak MiB": round(usual), "memory ratio": round(ratio, 2)}, indent=1))
    is_whole = result["sent"] == result["stored"]
    sys.exit(0 if is_whole and not result["steady errors"] and ratio <= MEMORY_RATIO_MAX else 1)


if __name__ == "__main__":
    main()
