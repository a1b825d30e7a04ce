#!/usr/bin/env python3
"""Makes one node, disk or link of a real cluster fail, and measures what its users notice.

    bench/partial_faults.py [--norn PATH] [--ingesters 5] [--one-down] [FAULT ...]

Each fault gets a fresh cluster with three queriers and windows of 20 seconds. Through each querier a writer sends 24 series four
times a second, and retries as Prometheus does. A reader asks the next querier for the last acknowledged write. A gap is the longest
time without a success at any one querier; an answer with a warning is no success. In the end every acknowledged sample is read back.
With --one-down, the last ingester is killed before the fault. The exit status is 1 after a wrong answer or a lost sample.
"""

import argparse
import json
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from fault_lab import QUERIERS, FaultyCluster, Switch
from harness import client
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.wire import one_sample_each

SERIES = 24
REQUEST_INTERVAL = 0.25
REQUEST_TIMEOUT = 35
READ_BACK_ATTEMPTS_MAX = 30
VICTIM = "ingester-0"


@dataclass
class Request:
    kind: str
    querier: str
    began: float
    ended: float
    outcome: str


class Users:
    """One writer and one reader for each querier."""

    def __init__(self, cluster: FaultyCluster) -> None:
        self.cluster = cluster
        self.series = SERIES
        self.requests: list[Request] = []
        # The time in ms, which is the value too, and the number of series of each acknowledged write.
        self.acknowledged: dict[str, list[tuple[int, int]]] = {querier: [] for querier in QUERIERS}
        self.is_over = threading.Event()
        self.threads = [threading.Thread(target=work, args=(name,)) for work in (self.write, self.read) for name in QUERIERS]

    def start(self) -> None:
        for thread in self.threads:
            thread.start()
        self.cluster.wait("write through each querier", lambda: all(self.acknowledged.values()))

    def stop(self) -> None:
        self.is_over.set()
        for thread in filter(threading.Thread.is_alive, self.threads):
            thread.join()

    def call(self, url: str, body: bytes | None = None) -> bytes | None:
        """Returns the body of a successful response."""
        try:
            return client.get(url, body, client.NO_KEEP_ALIVE | (client.REMOTE_WRITE if body else {}), REQUEST_TIMEOUT)
        except OSError:
            return None

    def query(self, querier: str, query: str, time_ms: int) -> Any:
        body = self.call(client.api_url(self.cluster.urls[querier], "query", query=query, time=time_ms / 1000))
        return body and json.loads(body)

    def note(self, kind: str, querier: str, began: float, outcome: str) -> None:
        self.requests.append(Request(kind, querier, began, time.monotonic(), outcome))
        self.is_over.wait(max(0.05, began + REQUEST_INTERVAL - time.monotonic()))

    def write(self, querier: str) -> None:
        pending = None
        while not self.is_over.is_set():
            pending = pending or (time.time_ns() // 1_000_000, self.series)
            began = time.monotonic()
            is_stored = self.call(f"{self.cluster.urls[querier]}/api/v1/write", write_request(querier, *pending)) is not None
            if is_stored:
                self.acknowledged[querier].append(pending)
                pending = None
            self.note("write", querier, began, "ok" if is_stored else "failed")

    def read(self, querier: str) -> None:
        writer = QUERIERS[QUERIERS.index(querier) - 1]
        while not self.is_over.wait(0 if self.acknowledged[writer] else REQUEST_INTERVAL):
            if not self.acknowledged[writer]:
                continue
            time_ms, series = self.acknowledged[writer][-1]
            began = time.monotonic()
            answer = self.query(querier, f'count(m{{writer="{writer}"}} == {time_ms})', time_ms)
            if not answer:
                outcome = "failed"
            elif answer.get("warnings"):
                outcome = "warned"
            else:
                outcome = "ok" if [one["value"][1] for one in answer["data"]["result"]] == [str(series)] else "wrong"
            self.note("query", querier, began, outcome)

    def figures(self, kind: str, began: float, ended: float) -> tuple[float, float]:
        """Returns the longest gap and the 99th percentile of the latency, in seconds."""
        requests = [request for request in self.requests if request.kind == kind and began <= request.ended <= ended]
        gap = 0.0
        for querier in QUERIERS:
            successes = [request.ended for request in requests if request.querier == querier and request.outcome == "ok"]
            gap = max(gap, *(later - earlier for earlier, later in pairwise([began, *successes, ended])))
        latencies = sorted(request.ended - request.began for request in requests) or [ended - began]
        return gap, latencies[len(latencies) * 99 // 100]

    def complete_answer(self, query: str, time_ms: int) -> Any:
        for _ in range(READ_BACK_ATTEMPTS_MAX):
            answer = self.query(QUERIERS[-1], query, time_ms)
            if answer and not answer.get("warnings"):
                return answer
            time.sleep(1)
        raise SystemExit(f"no complete answer to {query} after the repair")

    def lost(self) -> int:
        """Returns how many acknowledged samples cannot be read."""
        missing = 0
        for writer, writes in self.acknowledged.items():
            answer = self.complete_answer(f'm{{writer="{writer}"}}[30m]', writes[-1][0])
            found = {(one["metric"]["s"], value) for one in answer["data"]["result"] for _, value in one["values"]}
            missing += sum((str(number), str(ms)) not in found for ms, series in writes for number in range(series))
        return missing


def write_request(writer: str, time_ms: int, series: int) -> bytes:
    labels = ({"__name__": "m", "s": str(number), "writer": writer} for number in range(series))
    return one_sample_each(labels, time_ms / 1000, time_ms)


def freeze_repeatedly(cluster: FaultyCluster, _: Users) -> None:
    for _round in range(2):
        cluster.freeze(VICTIM, 3)
        time.sleep(12)
    cluster.freeze(VICTIM, 3)


def slow_disks(cluster: FaultyCluster, sync_ms: int) -> None:
    for name in cluster.ingesters():
        cluster.switch(name, Switch.SYNC_MS, sync_ms)


def slow_bucket(cluster: FaultyCluster, _: Users) -> None:
    for name in cluster.names:
        cluster.switch(name, Switch.BUCKET_MS, 2000)


def lose_majority(cluster: FaultyCluster, _: Users) -> None:
    victims = cluster.ingesters()[: len(cluster.first_ingesters) // 2 + 1]
    cluster.stop(*victims)
    time.sleep(15)
    for name in victims:
        cluster.start(name)


def cut_link(cluster: FaultyCluster, is_one_way: bool) -> None:
    one, other, *_ = sorted(cluster.ingesters(), key=cluster.control_leader().__eq__)
    cluster.cut(one, [other], is_one_way)


def cut_during_split(cluster: FaultyCluster, users: Users) -> None:
    cluster.cut(VICTIM, cluster.ingesters())
    users.series = 8 * SERIES


def hang_disk(cluster: FaultyCluster, _: Users) -> None:
    leader = cluster.control_leader()
    cluster.switch(VICTIM, Switch.SYNC_MS, -1)
    cluster.freeze(leader, 3)


def suspend(cluster: FaultyCluster, _: Users) -> None:
    cluster.cut(VICTIM, cluster.ingesters())
    cluster.freeze(VICTIM, 3, is_suspend=True)
    time.sleep(1)
    cluster.repair()


FAULTS: dict[str, Callable[[FaultyCluster, Users], object]] = {
    "none": lambda *_: None,
    "frozen-10s": lambda cluster, _: cluster.freeze(VICTIM, 10),
    "frozen-3s-in-15": freeze_repeatedly,
    "isolated": lambda cluster, _: cluster.cut(VICTIM, cluster.names),
    "wall-clock-1h": lambda cluster, _: cluster.switch(VICTIM, Switch.WALL_AHEAD_MS, 3_600_000),
    "one-disk-1s": lambda cluster, _: cluster.switch(VICTIM, Switch.SYNC_MS, 1000),
    "bucket-2s": slow_bucket,
    "majority-down-15s": lose_majority,
    "one-node-200ms": lambda cluster, _: cluster.delay(VICTIM, 200),
    "one-node-400ms": lambda cluster, _: cluster.delay(VICTIM, 400),
    "all-disks-400ms": lambda cluster, _: slow_disks(cluster, 400),
    "all-disks-800ms": lambda cluster, _: slow_disks(cluster, 800),
    "all-disks-3s": lambda cluster, _: slow_disks(cluster, 3000),
    "one-link": lambda cluster, _: cut_link(cluster, is_one_way=False),
    "one-link-one-way": lambda cluster, _: cut_link(cluster, is_one_way=True),
    "cut-from-peers": lambda cluster, _: cluster.cut(VICTIM, cluster.ingesters()),
    "cut-during-split": cut_during_split,
    "hung-disk-and-election": hang_disk,
    "suspended": suspend,
}


def measure(fault: str, args: argparse.Namespace) -> bool:
    """Prints the row of one fault; returns whether no answer was wrong and no sample lost."""
    with Lab(args.port) as lab:
        cluster = FaultyCluster(lab, args.norn, args.ingesters, split_series=4 * SERIES)
        users = Users(cluster)
        cluster.boot()
        lab.callback(users.stop)
        users.start()
        if args.one_down:
            cluster.stop(cluster.ingesters()[-1])
            time.sleep(5)
        began = time.monotonic()
        FAULTS[fault](cluster, users)
        time.sleep(max(5, began + args.seconds - time.monotonic()))
        ended = time.monotonic()
        cluster.repair()
        users.stop()
        lost = users.lost()
    write_gap, write_p99 = users.figures("write", began, ended)
    query_gap, query_p99 = users.figures("query", began, ended)
    wrong = sum(request.outcome == "wrong" for request in users.requests)
    print_row(fault, write_gap, query_gap, write_p99, query_p99, wrong, lost)
    return wrong == 0 and lost == 0


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=f"of {', '.join(FAULTS)}; all by default")
    parser.add_argument("--ingesters", type=int, choices=(3, 5), default=3)
    parser.add_argument("--one-down", action="store_true")
    parser.add_argument("--seconds", type=int, default=45, help="how long each fault is measured")
    args = parser.parse_args()
    if unknown := set(args.faults) - set(FAULTS):
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    print_head("fault", "write gap, s", "query gap, s", "write p99, s", "query p99, s", "wrong answers", "lost samples")
    is_right = True
    for fault in args.faults or FAULTS:
        is_right &= measure(fault, args)
    sys.exit(0 if is_right else 1)


if __name__ == "__main__":
    main()
