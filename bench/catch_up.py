#!/usr/bin/env python3
"""A vmagent sends hours of backlog from its disk to `norn cluster`, while another sender is up to date and an ingester is killed.

    bench/catch_up.py --norn PATH --vmagent PATH [--series 100000] [--hours 6] [--interval 60]

1. The usual memory: a cluster gets the same series in order, for the last hour of a window and the half hour until its block.
2. vmagent is given the backlog while nothing listens, and is stopped: its queue is on disk.
3. A new cluster cuts every window that is over. vmagent starts again, and at a third of its queue an ingester is killed and restarted.
4. When the late heads have become blocks, the peak of memory is read, and every sample is counted.

Fails unless all samples are stored, the other sender saw no error, and no ingester's peak of resident memory was above 1.5 times the
usual peak. Only processes started here are killed; all traffic stays on 127.0.0.1.
"""

import argparse
import json
import os
import random
import re
import signal
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from wire import field, snappy, varint

WAIT_SECONDS_MAX = 900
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
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def call(url: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> str:
    with OPENER.open(urllib.request.Request(url, body, headers or {}), timeout=120) as answer:
        return str(answer.read().decode())


def wait(holds: Callable[[], bool], seconds: float) -> bool:
    end = time.time() + seconds
    while time.time() < end:
        try:
            if holds():
                return True
        except OSError:
            pass
        time.sleep(1)
    return False


def require(what: str, holds: Callable[[], bool]) -> None:
    if not wait(holds, WAIT_SECONDS_MAX):
        sys.exit(f"waited in vain for {what}")


def metric(address: str, name: str, label: str = "") -> float:
    """Returns the sum of a metric's series that have a label."""
    lines = call(f"http://{address}/metrics").splitlines()
    return sum(float(line.split()[-1]) for line in lines if re.match(name + "[ {]", line) and label in line)


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("ab") as out:
        process = subprocess.Popen(command, stdout=out, stderr=subprocess.STDOUT)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


def write_steady(address: str, seconds: float) -> None:
    """Writes one sample of each series of the sender that is up to date."""
    sample = field(2, b"\x09" + struct.pack("<d", 1) + b"\x10" + varint(int(seconds * 1000)))
    name = field(1, field(1, b"__name__") + field(2, b"steady"))
    body = b"".join(field(1, name + field(1, field(1, b"i") + field(2, b"%d" % i)) + sample) for i in range(STEADY_SERIES))
    headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
    call(f"http://{address}/api/v1/write", snappy(body), headers)


class SteadySender(threading.Thread):
    """Writes current samples twice a second, without retries."""

    def __init__(self, address: str) -> None:
        super().__init__(daemon=True)
        self.address = address
        self.stopping = threading.Event()
        self.errors: list[str] = []
        self.seconds: list[float] = []

    def run(self) -> None:
        while not self.stopping.wait(0.5):
            began = time.time()
            try:
                write_steady(self.address, began)
            except OSError as error:
                self.errors.append(str(error))
            self.seconds.append(time.time() - began)


class Cluster:
    """A local cluster with default settings, unless it has a `config`; its processes end with `stack`."""

    def __init__(self, args: argparse.Namespace, work: Path, stack: ExitStack, config: str = "") -> None:
        work.mkdir()
        self.work = work
        self.stack = stack
        self.api = f"127.0.0.1:{args.port}"
        flags = [f"--data.dir={work}/data", f"--web.listen-address={self.api}", f"--cluster.base-port={args.port + 2}"]
        if config:
            (work / "norn.yml").write_text(config)
            flags.append(f"--config.file={work}/norn.yml")
        log = work / "launcher.log"
        launcher = stack.enter_context(running([args.norn, "cluster", *flags], log))
        require("the cluster", lambda: "ready in" in log.read_text() or launcher.poll() is not None)
        if launcher.poll() is not None:
            sys.exit(f"the launcher ended:\n{log.read_text()}")
        rows = re.findall(r"\s(ingester-\d)\s+(\d+)\s+127\.0\.0\.1:\d+\s+(?:http://)?(127\.0\.0\.1:\d+)", log.read_text())
        self.pids = {name: int(pid) for name, pid, _ in rows}
        self.addresses: dict[str, str] = {name: address for name, _, address in rows}
        self.killed_peak_mib = 0.0

    def get(self, path: str, **parameters: str) -> Any:
        return json.loads(call(f"http://{self.api}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def total(self, name: str, label: str = "") -> float:
        return sum(metric(address, name, label) for address in self.addresses.values())

    def has_published(self) -> bool:
        return all(shard.get("publishedUntil") for shard in self.get("status/cluster")["shards"])

    def peak_mib(self) -> float:
        """Returns the highest peak of resident memory among the ingesters."""
        texts = [Path(f"/proc/{pid}/status").read_text() for pid in self.pids.values()]
        return max(self.killed_peak_mib, *(int(text.split("VmHWM:")[1].split()[0]) / 1024 for text in texts))

    def kill_and_restart(self, name: str) -> None:
        self.killed_peak_mib = self.peak_mib()
        command = Path(f"/proc/{self.pids[name]}/cmdline").read_text().split("\0")[:-1]
        # With that flag a process ends unless the launcher is its parent.
        command = [word for word in command if not word.startswith("--launcher.pid=")]
        os.kill(self.pids[name], signal.SIGKILL)
        time.sleep(5)
        self.pids[name] = self.stack.enter_context(running(command, self.work / "restarted.log")).pid
        require(f"{name} to be ready again", lambda: call(f"http://{self.addresses[name]}/-/ready") is not None)

    def count(self, times: range) -> int:
        queries = (f"sum(count_over_time(backlog_{number}[{times.stop - times.start + 1}s]))" for number in range(METRICS))
        answers = (self.get("query", query=query, time=str(times.stop))["result"] for query in queries)
        return sum(int(series["value"][1]) for answer in answers for series in answer)


class Agent:
    """A vmagent with default queues, whose directory outlives its runs."""

    def __init__(self, args: argparse.Namespace, work: Path, target: str) -> None:
        self.address = f"127.0.0.1:{args.port + 1}"
        self.log = work.with_suffix(".log")
        self.series: int = args.series
        self.command = [args.vmagent, f"-httpListenAddr={self.address}", f"-remoteWrite.tmpDataPath={work}"]
        self.command += [f"-remoteWrite.url=http://{target}/api/v1/write", "-remoteWrite.forcePromProto"]

    @contextmanager
    def runs(self) -> Iterator[None]:
        with running(self.command, self.log):
            require("vmagent", lambda: bool(call(f"http://{self.address}/health")))
            yield

    def scrape(self, times: range) -> None:
        """Gives it one sample of each series at each time."""
        chance = random.Random(1)
        names = [
            f'backlog_{i % METRICS}{{job="edge",instance="host-{i // 1000}:9100",path="/api/{i // METRICS % 20}",zone="z{i // 1000 % 3}"}}'
            for i in range(self.series)
        ]
        bodies = ["".join(f"{name} {chance.randrange(10_000)}\n" for name in names).encode() for _ in range(BODIES)]
        for number, seconds in enumerate(times):
            call(f"http://{self.address}/api/v1/import/prometheus?timestamp={seconds * 1000}", bodies[number % BODIES])

    def pending_bytes(self) -> float:
        return metric(self.address, "vmagent_remotewrite_pending_data_bytes")


def last_window_end() -> int:
    """Returns the end of the last window that a cluster with current samples has cut."""
    return (int(time.time()) - ALLOWANCE_SECONDS) // WINDOW_SECONDS * WINDOW_SECONDS


def usual_peak(args: argparse.Namespace, work: Path) -> tuple[float, str]:
    """Returns the peak of memory without late samples, and the address that takes pushes."""
    with ExitStack() as stack:
        # Samples of its own scrapes would have the window cut early, and the rest would be late.
        cluster = Cluster(args, work / "usual", stack, "scrape_configs: [{job_name: norn}]\n")
        target = cluster.addresses[INGESTERS[0]]
        agent = Agent(args, work / "usual-agent", target)
        end = last_window_end()
        with agent.runs():
            agent.scrape(range(end - LIVE_SECONDS, end + ALLOWANCE_SECONDS, args.interval))
            agent.scrape(range(end + ALLOWANCE_SECONDS, end + ALLOWANCE_SECONDS + 1))
            require("an empty queue", lambda: agent.pending_bytes() == 0)
            require("the blocks of the window", cluster.has_published)
        return cluster.peak_mib(), target


def cut_windows(cluster: Cluster, target: str) -> None:
    """Has every shard cut the last window that is over, as those do that others kept writing to."""
    write_steady(target, last_window_end() - 1)
    write_steady(target, time.time())
    require("a cut", cluster.has_published)


def catch_up(args: argparse.Namespace, work: Path, target: str) -> dict[str, Any]:
    agent = Agent(args, work / "agent", target)
    now = int(time.time())
    times = range(now - int(args.hours * 3600), now, args.interval)
    sent = args.series * len(times)
    with agent.runs():
        agent.scrape(times)
    with ExitStack() as stack:
        cluster = Cluster(args, work / "late", stack)
        cut_windows(cluster, target)
        blocks_before = cluster.total("norn_ingester_blocks_published_total")
        steady = SteadySender(target)
        steady.start()
        began = time.time()
        with agent.runs():
            require("a third of the queue", lambda: cluster.total("norn_ingester_samples_total", "accepted") >= sent / 3)
            victim = max(INGESTERS[1:], key=lambda name: metric(cluster.addresses[name], "norn_ingester_shard_is_leader"))
            pending_at_kill = agent.pending_bytes()
            cluster.kill_and_restart(victim)
            require("an empty queue", lambda: agent.pending_bytes() == 0)
            seconds = time.time() - began
            main_bytes, late_bytes = (metric(target, f"norn_ingester_shard_{name}") for name in ("bytes", "late_bytes"))
            wait(lambda: cluster.total("norn_ingester_shard_late_samples") == 0, BLOCKS_WAIT_SECONDS_MAX)
            dropped = metric(agent.address, "vmagent_remotewrite_packets_dropped_total")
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
            "blocks": cluster.total("norn_ingester_blocks_published_total") - blocks_before,
            "steady errors": steady.errors,
            "steady longest s": round(max(steady.seconds), 2),
            "main heads MiB": round(main_bytes / 2**20),
            "late heads with their files MiB": round(late_bytes / 2**20),
            "peak MiB": round(peak_mib),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--vmagent", required=True)
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--hours", type=float, default=6)
    parser.add_argument("--interval", type=int, default=60, help="seconds between two samples of a series")
    parser.add_argument("--port", type=int, default=29091, help="the first of 30")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="norn-catch-up-") as work:
        usual, target = usual_peak(args, Path(work))
        result = catch_up(args, Path(work), target)
    ratio = result["peak MiB"] / usual
    print(json.dumps({**result, "usual peak MiB": round(usual), "memory ratio": round(ratio, 2)}, indent=1))
    is_whole = result["sent"] == result["stored"]
    sys.exit(0 if is_whole and not result["steady errors"] and ratio <= MEMORY_RATIO_MAX else 1)


if __name__ == "__main__":
    main()
