#!/usr/bin/env python3
"""Makes one node, disk or link of a real cluster fail, and measures what its users notice.

    bench/partial_faults.py [--norn PATH] [--ingesters 5] [--one-down] [FAULT ...]

Each fault gets a fresh cluster with three queriers and windows of 20 seconds. Through each querier a writer sends 24 series four
times a second, and retries as Prometheus does. A reader asks the next querier for the last acknowledged write. A gap is the longest
time without a success at any one querier; an answer with a warning is no success. In the end every acknowledged sample is read back.
With --one-down, the last ingester is killed before the fault. The exit status is 1 after a wrong answer or a lost sample.
"""

import argparse
import http.client
import json
import struct
import sys
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from fault_lab import QUERIERS, FaultLab, Switch
from wire import field, snappy, varint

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

    def __init__(self, lab: FaultLab) -> None:
        self.lab = lab
        self.series = SERIES
        self.requests: list[Request] = []
        # The time in ms, which is the value too, and the number of series of each acknowledged write.
        self.acknowledged: dict[str, list[tuple[int, int]]] = {querier: [] for querier in QUERIERS}
        self.is_over = threading.Event()
        self.threads = [threading.Thread(target=work, args=(name,)) for work in (self.write, self.read) for name in QUERIERS]

    def start(self) -> None:
        for thread in self.threads:
            thread.start()
        self.lab.wait("write through each querier", lambda: all(self.acknowledged.values()))

    def stop(self) -> None:
        self.is_over.set()
        for thread in filter(threading.Thread.is_alive, self.threads):
            thread.join()

    def call(self, querier: str, path: str, body: bytes | None = None) -> bytes | None:
        """Returns the body of a successful response."""
        headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"} if body else {}
        connection = http.client.HTTPConnection(self.lab.address(querier), timeout=REQUEST_TIMEOUT)
        try:
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            return response.read() if response.status in (200, 204) else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def query(self, querier: str, query: str, time_ms: int) -> Any:
        body = self.call(querier, "/api/v1/query?" + urllib.parse.urlencode({"query": query, "time": time_ms / 1000}))
        return body and json.loads(body)

    def note(self, kind: str, querier: str, began: float, outcome: str) -> None:
        self.requests.append(Request(kind, querier, began, time.monotonic(), outcome))
        self.is_over.wait(max(0.05, began + REQUEST_INTERVAL - time.monotonic()))

    def write(self, querier: str) -> None:
        pending = None
        while not self.is_over.is_set():
            pending = pending or (time.time_ns() // 1_000_000, self.series)
            began = time.monotonic()
            is_stored = self.call(querier, "/api/v1/write", write_request(querier, *pending)) is not None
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
    sample = field(2, b"\x09" + struct.pack("<d", time_ms) + b"\x10" + varint(time_ms))
    body = b""
    for number in range(series):
        labels = {"__name__": "m", "s": str(number), "writer": writer}
        encoded = b"".join(field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in labels.items())
        body += field(1, encoded + sample)
    return snappy(body)


def freeze_repeatedly(lab: FaultLab, _: Users) -> None:
    for _round in range(2):
        lab.freeze(VICTIM, 3)
        time.sleep(12)
    lab.freeze(VICTIM, 3)


def slow_disks(lab: FaultLab, sync_ms: int) -> None:
    for name in lab.ingesters():
        lab.switch(name, Switch.SYNC_MS, sync_ms)


def slow_bucket(lab: FaultLab, _: Users) -> None:
    for name in lab.names:
        lab.switch(name, Switch.BUCKET_MS, 2000)


def lose_majority(lab: FaultLab, _: Users) -> None:
    victims = lab.ingesters()[: lab.founders // 2 + 1]
    for name in victims:
        lab.kill(name)
    time.sleep(15)
    for name in victims:
        lab.start(name)


def cut_link(lab: FaultLab, is_one_way: bool) -> None:
    one, other, *_ = sorted(lab.ingesters(), key=lab.control_leader().__eq__)
    lab.cut(one, [other], is_one_way)


def cut_during_split(lab: FaultLab, users: Users) -> None:
    lab.cut(VICTIM, lab.ingesters())
    users.series = 8 * SERIES


def hang_disk(lab: FaultLab, _: Users) -> None:
    leader = lab.control_leader()
    lab.switch(VICTIM, Switch.SYNC_MS, -1)
    lab.freeze(leader, 3)


def suspend(lab: FaultLab, _: Users) -> None:
    lab.cut(VICTIM, lab.ingesters())
    lab.freeze(VICTIM, 3, is_suspend=True)
    time.sleep(1)
    lab.repair()


FAULTS: dict[str, Callable[[FaultLab, Users], object]] = {
    "none": lambda *_: None,
    "frozen-10s": lambda lab, _: lab.freeze(VICTIM, 10),
    "frozen-3s-in-15": freeze_repeatedly,
    "isolated": lambda lab, _: lab.cut(VICTIM, lab.names),
    "wall-clock-1h": lambda lab, _: lab.switch(VICTIM, Switch.WALL_AHEAD_MS, 3_600_000),
    "one-disk-1s": lambda lab, _: lab.switch(VICTIM, Switch.SYNC_MS, 1000),
    "bucket-2s": slow_bucket,
    "majority-down-15s": lose_majority,
    "one-node-200ms": lambda lab, _: lab.delay(VICTIM, 200),
    "one-node-400ms": lambda lab, _: lab.delay(VICTIM, 400),
    "all-disks-400ms": lambda lab, _: slow_disks(lab, 400),
    "all-disks-800ms": lambda lab, _: slow_disks(lab, 800),
    "all-disks-3s": lambda lab, _: slow_disks(lab, 3000),
    "one-link": lambda lab, _: cut_link(lab, is_one_way=False),
    "one-link-one-way": lambda lab, _: cut_link(lab, is_one_way=True),
    "cut-from-peers": lambda lab, _: lab.cut(VICTIM, lab.ingesters()),
    "cut-during-split": cut_during_split,
    "hung-disk-and-election": hang_disk,
    "suspended": suspend,
}


def measure(fault: str, args: argparse.Namespace, home: Path) -> bool:
    """Prints the row of one fault; returns whether no answer was wrong and no sample lost."""
    lab = FaultLab(args.norn, home, args.port, args.ingesters, split_series=4 * SERIES)
    users = Users(lab)
    try:
        lab.boot()
        users.start()
        if args.one_down:
            lab.kill(lab.ingesters()[-1])
            time.sleep(5)
        began = time.monotonic()
        FAULTS[fault](lab, users)
        time.sleep(max(5, began + args.seconds - time.monotonic()))
        ended = time.monotonic()
        lab.repair()
        users.stop()
        lost = users.lost()
    finally:
        users.stop()
        lab.stop()
    write_gap, write_p99 = users.figures("write", began, ended)
    query_gap, query_p99 = users.figures("query", began, ended)
    wrong = sum(request.outcome == "wrong" for request in users.requests)
    print(f"| {fault} | {write_gap:.1f} | {query_gap:.1f} | {write_p99:.2f} | {query_p99:.2f} | {wrong} | {lost} |", flush=True)
    return wrong == 0 and lost == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=f"of {', '.join(FAULTS)}; all by default")
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--port", type=int, default=19700, help="the first of 30 ports")
    parser.add_argument("--ingesters", type=int, choices=(3, 5), default=3)
    parser.add_argument("--one-down", action="store_true")
    parser.add_argument("--seconds", type=int, default=45, help="how long each fault is measured")
    args = parser.parse_args()
    if unknown := set(args.faults) - set(FAULTS):
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    print("| fault | write gap, s | query gap, s | write p99, s | query p99, s | wrong answers | lost samples |")
    print("|---|---|---|---|---|---|---|")
    is_right = True
    for fault in args.faults or FAULTS:
        with tempfile.TemporaryDirectory() as home:
            is_right &= measure(fault, args, Path(home))
    sys.exit(0 if is_right else 1)


if __name__ == "__main__":
    main()
