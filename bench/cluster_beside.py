#!/usr/bin/env python3
"""Gives the same writes and queries to whole clusters, one after the other, and prints one line of JSON for each.

A system is KIND=PATH, such as norn=target/dist/norn. Name a kind twice to compare two builds.

  norn             three ingesters, written to through the querier, as the chart's Service does
  norn-direct      the same, written to at the ingesters
  norn-standalone  one process and one copy
  victoria         vminsert, three vmstorage and vmselect from the directory PATH; three copies
  victoria-2       the same with two copies
  victoria-single  three single-node servers behind vmagent, from the directory PATH; three copies, and one server answers
  thanos           three receivers and a querier; three copies

--nodes replaces the three ingesters, vmstorage or receivers; Norn then has a shard for each.
--steady sends in real time, after a first sample of each series that is not counted; idle time then counts too.

BENCH_PORT moves the ports from 26000.

Result caches are off. Only Norn syncs a sample to disk before it acknowledges it.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from local_cluster import LocalCluster
from processes import cpu_seconds

BASE_PORT = int(os.environ.get("BENCH_PORT", "26000"))
READY_SECONDS_MAX = 60
# Neither the work of starting nor what a system stores after its acknowledgement may fall into the wrong phase.
SETTLE_SECONDS = 10
SAMPLES_PER_MINUTE = 4


@dataclass
class System:
    commands: list[list[str]]
    ready_urls: list[str]
    write_urls: list[str]
    query_url: str


def at(offset: int) -> str:
    return f"127.0.0.1:{BASE_PORT + offset}"


def norn(kind: str, path: str, home: Path, nodes: range) -> System:
    if kind == "norn-standalone":
        (home / "norn.yml").write_text("global: {scrape_interval: 1h}\n")
        command = [
            path,
            "standalone",
            f"--config.file={home}/norn.yml",
            f"--data.dir={home}/data",
            f"--web.listen-address={at(0)}",
        ]
        return System([command], [f"{at(0)}/-/ready"], [f"{at(0)}/api/v1/write"], at(0))
    cluster = LocalCluster(path, home, BASE_PORT, len(nodes), {"cluster": {"shards": len(nodes)}})
    ingesters = list(cluster.numbers)
    names = [*ingesters, "querier-0"]
    commands = [[path, name.split("-")[0], f"--config.file={cluster.config(name)}"] for name in names]
    writes = [f"{cluster.address(name)}/api/v1/write" for name in (ingesters if kind == "norn-direct" else ["querier-0"])]
    return System(commands, [f"{cluster.address(name)}/-/ready" for name in names], writes, cluster.address("querier-0"))


def victoria_single(_kind: str, path: str, home: Path, nodes: range) -> System:
    servers = nodes[:3]
    search = ["-search.latencyOffset=0s", "-search.maxSeries=2000000"]
    commands = [
        [f"{path}/victoria-metrics", f"-storageDataPath={home}/{n}", f"-httpListenAddr={at(n)}", *search] for n in servers
    ]
    copies = [f"-remoteWrite.url=http://{at(n)}/api/v1/write" for n in servers]
    commands.append([f"{path}/vmagent", f"-httpListenAddr={at(1)}", f"-remoteWrite.tmpDataPath={home}/agent", *copies])
    return System(commands, [f"{at(n)}/health" for n in (1, *servers)], [f"{at(1)}/api/v1/write"], at(servers[0]))


def victoria(kind: str, path: str, home: Path, nodes: range) -> System:
    copies = f"-replicationFactor={2 if kind == 'victoria-2' else 3}"
    dedup = "-dedup.minScrapeInterval=1ms"
    commands = []
    for n in nodes:
        listen = [f"-httpListenAddr={at(n)}", f"-vminsertAddr={at(n + 1)}", f"-vmselectAddr={at(n + 2)}"]
        commands.append([f"{path}/vmstorage", f"-storageDataPath={home}/{n}", dedup, *listen])
    commands.append([f"{path}/vminsert", f"-httpListenAddr={at(1)}", copies, *(f"-storageNode={at(n + 1)}" for n in nodes)])
    search = ["-search.latencyOffset=0s", "-search.maxSeries=2000000", *(f"-storageNode={at(n + 2)}" for n in nodes)]
    commands.append([f"{path}/vmselect", f"-httpListenAddr={at(0)}", copies, dedup, *search])
    ready = [f"{at(n)}/health" for n in (0, 1, *nodes)]
    return System(commands, ready, [f"{at(1)}/insert/0/prometheus/api/v1/write"], f"{at(0)}/select/0/prometheus")


def thanos(_kind: str, path: str, home: Path, nodes: range) -> System:
    ring = json.dumps([{"endpoints": [at(n + 1) for n in nodes]}])
    commands = []
    for n in nodes:
        listen = [f"--http-address={at(n)}", f"--grpc-address={at(n + 1)}", f"--remote-write.address={at(n + 2)}"]
        listen += [f"--receive.capnproto-address={at(n + 3)}", f"--receive.local-endpoint={at(n + 1)}"]
        copies = [f"--receive.hashrings={ring}", "--receive.replication-factor=3", f'--label=replica="{n}"']
        commands.append([path, "receive", f"--tsdb.path={home}/{n}", *listen, *copies])
    stores = ["--query.replica-label=replica", *(f"--endpoint={at(n + 1)}" for n in nodes)]
    commands.append([path, "query", f"--http-address={at(0)}", f"--grpc-address={at(1)}", *stores])
    return System(commands, [f"{at(n)}/-/ready" for n in (0, *nodes)], [f"{at(n + 2)}/api/v1/receive" for n in nodes], at(0))


KINDS: dict[str, Callable[[str, str, Path, range], System]] = {
    "norn": norn,
    "norn-direct": norn,
    "norn-standalone": norn,
    "victoria": victoria,
    "victoria-2": victoria,
    "victoria-single": victoria_single,
    "thanos": thanos,
}


def family(pid: int) -> list[int]:
    children = [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
    return [pid, *(member for child in children for member in family(child))]


def peak_mb(pids: list[int]) -> int:
    lines = (line for pid in pids for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return sum(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1024


def wait_ready(url: str, log: Path) -> None:
    deadline = time.monotonic() + READY_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            urllib.request.urlopen(f"http://{url}", timeout=5).close()
            return
        except OSError:
            time.sleep(0.25)
    raise SystemExit(f"{url} is not ready after {READY_SECONDS_MAX} s:\n{log.read_text()}")


def measure(system: System, pids: list[int], args: argparse.Namespace, start: int) -> dict[str, Any]:
    def promload(*words: object) -> Any:
        return json.loads(subprocess.check_output([args.promload, *map(str, words)]))

    ingest = ["ingest", *(f"--url=http://{url}" for url in system.write_urls), "--series", args.series, "--churn", args.churn]
    ingest += ["--concurrency", args.senders]
    load = ["--duration", f"{args.minutes}m", "--start", start, "--rate", args.rate]
    if args.steady:
        start = int(time.time())
        promload(*ingest, "--duration", "15s", "--start", start - 15)
        time.sleep(SETTLE_SECONDS / 2)
        load = ["--duration", f"{args.minutes}m", "--start", start, "--rate", args.series * SAMPLES_PER_MINUTE // 60]
    before = cpu_seconds(*pids)
    sent = promload(*ingest, *load)
    time.sleep(SETTLE_SECONDS)
    write_cpu = cpu_seconds(*pids) - before
    write_peak = peak_mb(pids)
    ask = ["query", "--url", f"http://{system.query_url}", "--at", start + args.minutes * 60, "--param", "nocache=1"]
    promload(*ask, "--repeat", 1)
    before = cpu_seconds(*pids)
    asked = promload(*ask, "--repeat", 3)
    return {
        "samples_per_cpu_second": round(args.series * args.minutes * SAMPLES_PER_MINUTE / write_cpu),
        "write_peak_mb": write_peak,
        "query_cpu_seconds": round(cpu_seconds(*pids) - before, 2),
        "peak_mb": peak_mb(pids),
        "sent": sent,
        "asked": asked,
    }


def run(system: System, log: Path, args: argparse.Namespace, start: int) -> dict[str, Any]:
    processes = []
    try:
        with log.open("w") as output:
            for command in system.commands:
                processes.append(subprocess.Popen(command, stdout=output, stderr=output))
        for url in system.ready_urls:
            wait_ready(url, log)
        time.sleep(SETTLE_SECONDS)
        return measure(system, [pid for process in processes for pid in family(process.pid)], args, start)
    finally:
        for process in reversed(processes):
            process.terminate()
            process.wait()


def kind_and_path(text: str) -> tuple[str, str]:
    kind, _, path = text.partition("=")
    if kind not in KINDS or not path or not Path(path).exists():
        raise argparse.ArgumentTypeError(f"{text}: expected KIND=PATH with an existing path and one of {', '.join(KINDS)}")
    return kind, path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", default="target/dist/promload")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--minutes", type=int, default=65)
    parser.add_argument("--rate", type=int, default=0, help="samples per second; 0 is as fast as they are accepted")
    parser.add_argument("--senders", type=int, default=4, help="requests in flight")
    parser.add_argument("--steady", action="store_true")
    parser.add_argument("--churn", type=float, default=0, help="share of the pods that are replaced in an hour")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("systems", nargs="+", type=kind_and_path)
    args = parser.parse_args()
    start = int(time.time()) - args.minutes * 60 - 60
    for kind, path in args.systems:
        with tempfile.TemporaryDirectory() as home:
            figures = run(KINDS[kind](kind, path, Path(home), range(10, 10 * args.nodes + 1, 10)), Path(home, "log"), args, start)
            print(json.dumps({"system": kind, "path": path, **figures}), flush=True)


if __name__ == "__main__":
    main()
