#!/usr/bin/env python3
"""Gives the same writes to whole systems, one after the other, and prints what they cost.

A system is KIND=PATH, such as norn=target/dist/norn. Name a kind twice to compare two builds. A peer's PATH is the directory
of its programs.

  norn             three ingesters, a gateway and a querier, which takes the writes as behind the chart's Service
  norn-direct      the same, written to at the ingesters
  victoria         VictoriaMetrics's cluster version: vminsert, three vmstorage and vmselect; three copies
  victoria-2       the same with two copies
  thanos           three receivers and a querier; three copies
  norn-standalone, victoria-single, prometheus      one process and one copy

The load is a replay that begins at 08:20 UTC, whenever it runs. Norn cuts its first block after 130 minutes of it.
With --steady, samples are sent in real time instead, after a first one of each series that is not counted.
Then promload's standard queries run without result caches. Only Norn syncs a sample to disk before it acknowledges it.
"""

import argparse
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from harness import systems
from harness.cluster import LocalCluster
from harness.command import cell, parser_of, print_columns
from harness.processes import Lab
from harness.promload import SAMPLES_PER_MINUTE, Promload, replay_start
from harness.systems import System

# Neither the work of starting nor what a system stores after its acknowledgement may fall into the wrong phase.
SETTLE_SECONDS = 10
IDLE_SECONDS = 5
# Norn cuts a window half an hour after its end, so a shorter run never meets a cut.
STEADY_MINUTES_MAX = 25
VERIFY_EVERY = 10
READ_BACK_SECONDS = 20


def norn(lab: Lab, path: str, nodes: int) -> LocalCluster:
    cluster = LocalCluster(lab, path, ingesters=nodes, cluster={"shards": nodes})
    cluster.boot("gateway-0")
    return cluster


def norn_direct(lab: Lab, path: str, nodes: int) -> LocalCluster:
    cluster = norn(lab, path, nodes)
    cluster.write_urls = cluster.ingester_write_urls()
    return cluster


KINDS: dict[str, Callable[[Lab, str, int], System]] = {
    "norn": norn,
    "norn-direct": norn_direct,
    "victoria": lambda lab, path, nodes: systems.victoria_cluster(lab, path, nodes=nodes),
    "victoria-2": lambda lab, path, nodes: systems.victoria_cluster(lab, path, nodes=nodes, copies=2),
    "thanos": systems.thanos_receive,
    "norn-standalone": lambda lab, path, _: systems.standalone(lab, path),
    "victoria-single": lambda lab, path, _: systems.victoria(lab, path),
    "prometheus": lambda lab, path, _: systems.prometheus(lab, path),
}


def cpu_by_role(system: System) -> dict[str, float]:
    seconds: defaultdict[str, float] = defaultdict(float)
    for name in system.running:
        seconds[name.split("-")[0]] += system.cpu(name)
    return seconds


def measure(system: System, promload: Promload, args: argparse.Namespace) -> dict[str, object]:
    time.sleep(SETTLE_SECONDS)
    idle_cores = system.idle_cores(IDLE_SECONDS)
    load = {"url": system.write_urls, "series": args.series, "churn": args.churn, "concurrency": args.senders}
    start, rate = replay_start(args.minutes * 60), args.rate
    if args.steady:
        start, rate = int(time.time()), args.series * SAMPLES_PER_MINUTE // 60
        promload.run("ingest", **load, duration="15s", start=start - 15)
        time.sleep(SETTLE_SECONDS / 2)
    journal = system.home / "journal"
    began, before = time.monotonic(), cpu_by_role(system)
    sent = promload.run("ingest", **load, duration=f"{args.minutes}m", start=start, rate=rate, journal=journal)
    time.sleep(SETTLE_SECONDS)
    used = {role: seconds - before[role] for role, seconds in cpu_by_role(system).items()}
    idle_seconds = idle_cores * (time.monotonic() - began)
    samples = sent["samples_acked"]
    figures: dict[str, object] = {
        "samples per processor second": samples / sum(used.values()),
        "a sample, µs": sum(used.values()) / samples * 1e6,
        "the same without idle time": (sum(used.values()) - idle_seconds) / samples * 1e6,
        "idle, millicores": idle_cores * 1e3,
        "processor seconds": ", ".join(f"{role} {cell(seconds)}" for role, seconds in used.items()),
        "latency of a write: median, ms": sent["latency_ms"]["p50"],
        "99th percentile": sent["latency_ms"]["p99"],
        "peak memory of the writes, MB": system.megabytes("VmHWM"),
    }
    if args.repeat:
        queries = {"url": system.url, "at": start + args.minutes * 60, "param": "nocache=1"}
        promload.run("query", **queries, repeat=1)
        figures["the standard queries, processor seconds"] = system.cost(
            lambda: promload.run("query", **queries, repeat=args.repeat)
        )
        figures["peak memory with the queries, MB"] = system.megabytes("VmHWM")
    if args.restart:
        began = time.monotonic()
        system.restart()
        figures["ready after kill -9, s"] = time.monotonic() - began
        figures["read back"] = read_back(system, promload, journal)
    return figures


def read_back(system: System, promload: Promload, journal: Path) -> str:
    """Returns the verdict on the first answers, and when they became right. A ready querier may not have found all its peers."""
    # VictoriaMetrics rounds values.
    tolerance = 1e-9 if "victoria" in system.name else 0
    began = time.monotonic()
    failures: list[str] = []
    while (seconds := time.monotonic() - began) < READ_BACK_SECONDS:
        verify = promload.start("verify", url=system.url, journal=journal, every=VERIFY_EVERY, tolerance=tolerance)
        verify.communicate()
        if verify.returncode == 0:
            return f"{failures[0]}, then right after {seconds:.0f} s" if failures else "right"
        failures.append("wrong" if verify.returncode == 1 else "refused")
        time.sleep(1)
    return failures[-1]


def kind_and_path(text: str) -> tuple[str, str]:
    kind, _, path = text.partition("=")
    if kind not in KINDS or not path or not Path(path).exists():
        raise argparse.ArgumentTypeError(f"{text}: expected KIND=PATH with an existing path and one of {', '.join(KINDS)}")
    return kind, path


def main() -> None:
    parser = parser_of(__doc__, "promload")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--minutes", type=int, default=62)
    parser.add_argument("--rate", type=int, default=0, help="samples per second; 0 is as fast as they are accepted")
    parser.add_argument("--senders", type=int, default=4, help="requests in flight")
    parser.add_argument("--steady", action="store_true")
    parser.add_argument("--churn", type=float, default=0, help="share of the pods that are replaced in an hour")
    parser.add_argument("--nodes", type=int, default=3, help="ingesters, vmstorage or receivers; Norn has a shard for each")
    parser.add_argument("--repeat", type=int, default=3, help="of each query; 0 leaves the queries out")
    parser.add_argument("--restart", action="store_true", help="end with kill -9 of all, a restart, and reading samples back")
    parser.add_argument("systems", nargs="+", type=kind_and_path)
    args = parser.parse_args()
    if args.steady and args.minutes > STEADY_MINUTES_MAX:
        parser.error(f"--steady needs --minutes of at most {STEADY_MINUTES_MAX}")
    columns = []
    for kind, path in args.systems:
        with Lab(args.port) as lab:
            columns.append(measure(KINDS[kind](lab, path, args.nodes), Promload(lab, args.promload), args))
    print_columns("", (f"{kind} ({Path(path).name})" for kind, path in args.systems), columns)


if __name__ == "__main__":
    main()
