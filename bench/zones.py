#!/usr/bin/env python3
"""Counts the bytes that a replicated sample takes between ingesters, and in the log of one.

Three ingesters, each in a zone of its own, get remote write in turn. The first minutes create the series and are not counted.
Bytes between ingesters are the TCP payload of their gRPC connections in both directions: batches on their way to leaders, log
entries on their way to two followers, answers and heartbeats. To count replication alone, a second cluster has one shard, whose
leader gets all writes, in entries of the same size. It needs `ss` of iproute2.
"""

import argparse
import re
import subprocess
import sys

from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import SAMPLES_PER_MINUTE, Promload, replay_start

# Until each ingester has seen each series, and need not send its labels any more.
WARM_MINUTES = 3
REQUEST_SAMPLES = 2000


def network_bytes(cluster: LocalCluster) -> int:
    """Adds up the connections to the ingesters' gRPC ports, but for those of an ingester to itself."""
    lines = subprocess.check_output(["ss", "-tinpHO"], text=True).splitlines()
    pattern = re.compile(r"(127\.0\.0\.1:\d+) +(127\.0\.0\.1:\d+) .*?pid=(\d+)")
    sockets = {(found[1], found[2]): (found[3], line) for line in lines if (found := pattern.search(line))}
    addresses = [cluster.address(name, "grpc") for name in cluster.ingesters()]
    between = [
        line for (own, peer), (pid, line) in sockets.items() if own in addresses and sockets.get((peer, own), [""])[0] != pid
    ]
    return sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", " ".join(between))))


def log_bytes(cluster: LocalCluster) -> int:
    """Returns how far the log of one ingester is written. Segments begin as zeros; the load must end before one is used again."""
    segments = sorted(cluster.home.glob("ingester-0/**/*.wal"))
    if not segments[0].name.endswith("0001.wal"):
        sys.exit("the log was cut: take fewer series or minutes")
    return sum(len(segment.read_bytes().rstrip(b"\0")) for segment in segments)


def receivers(cluster: LocalCluster) -> list[str]:
    """Returns the URLs of all ingesters, or that of the leader of the only shard."""
    first, *others = cluster.shards()
    leaders = [replica["name"] for replica in first["replicas"] if replica.get("state") == "leader"]
    return cluster.ingester_write_urls() if others else [f"{cluster.urls[name]}/api/v1/write" for name in leaders]


def measure(args: argparse.Namespace, norn: str, shards: int) -> list[float]:
    """Returns, for each sample, the bytes between ingesters and in one log, and the microseconds of processor time."""
    start = replay_start((WARM_MINUTES + args.minutes) * 60)
    totals = []
    with Lab(args.port) as lab:
        cluster = LocalCluster(lab, norn, cluster={"shards": shards})
        cluster.boot("gateway-0")
        for minutes in (WARM_MINUTES, args.minutes):
            flags = {"series": args.series, "batch": REQUEST_SAMPLES * shards // 3, "start": start, "duration": f"{minutes}m"}
            Promload(lab, args.promload).run("ingest", url=receivers(cluster), **flags)
            totals.append((network_bytes(cluster), log_bytes(cluster), cluster.cpu() * 1e6))
            start += minutes * 60
    return [(after - before) / (args.series * args.minutes * SAMPLES_PER_MINUTE) for before, after in zip(*totals)]


def main() -> None:
    parser = parser_of(__doc__, "promload")
    parser.add_argument("binaries", nargs="*", default=["target/dist/norn"])
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--minutes", type=int, default=10)
    args = parser.parse_args()
    print_head("for each sample", "bytes of replication", "bytes between ingesters", "bytes in one log", "processor time, µs")
    for norn in args.binaries:
        print_row(norn, measure(args, norn, 1)[0], *measure(args, norn, 3))


if __name__ == "__main__":
    main()
