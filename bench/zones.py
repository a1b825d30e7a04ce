#!/usr/bin/env python3
"""Counts the bytes that a replicated sample takes between ingesters, and in the log of one.

    bench/zones.py --promload PATH --norn PATH [--norn PATH]... [--series 100000] [--minutes 10]

Three ingesters, each in a zone of its own, get remote write in turn. The first minutes create the series and are not counted. Bytes between
ingesters are the TCP payload of their gRPC connections in both directions: batches on their way to leaders, log entries on their way to two
followers, answers and heartbeats. To count replication alone, a second cluster has one shard, whose leader gets all writes, in entries of the same
size. Needs `ss` of iproute2. Everything runs on 127.0.0.1 and stops by itself.
"""

import argparse
import glob
import re
import subprocess
import sys
import tempfile
import time

from beside import promload
from doors import PORTS, QUERIER, Cluster
from explosion import free_ports, get

# Until each ingester has seen each series, and need not send its labels any more.
WARM_MINUTES = 3
REQUEST_SAMPLES = 2000


def network_bytes(first):
    """Adds up the connections to the ingesters' gRPC ports, but for those of an ingester to itself."""
    lines = subprocess.run(["ss", "-tinpHO"], check=True, capture_output=True, text=True).stdout.splitlines()
    pattern = re.compile(r"127\.0\.0\.1:(\d+) +127\.0\.0\.1:(\d+) .*?pid=(\d+)")
    sockets = {(int(found[1]), int(found[2])): (found[3], line) for line in lines if (found := pattern.search(line))}
    ports = [first + 2 * at for at in range(3)]
    between = [line for (own, peer), (pid, line) in sockets.items() if own in ports and sockets.get((peer, own), [None])[0] != pid]
    return sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", " ".join(between))))


def log_bytes(directory):
    """Returns how far the log of one ingester is written. Segments begin as zeros; the load must end before one is used again."""
    segments = sorted(glob.glob(f"{directory}/*/ingester-0/**/*.wal", recursive=True))
    if not segments[0].endswith("0001.wal"):
        sys.exit("the log was cut: take fewer series or minutes")
    return sum(len(open(segment, "rb").read().rstrip(b"\0")) for segment in segments)


def receivers(first, shards):
    """Returns the arguments that send a shard its share of each request: to all ingesters in turn, or to the leader of the only shard."""
    ingesters = range(3)
    if shards == 1:
        replicas = get(f"http://127.0.0.1:{first + 2 * QUERIER + 1}/api/v1/status/cluster")["shards"][0]["replicas"]
        ingesters = [int(replica["name"][-1]) for replica in replicas if replica["node"] == replica["leader"]]
    urls = [word for at in ingesters for word in ("--url", f"http://127.0.0.1:{first + 2 * at + 1}/api/v1/write")]
    return [*urls, "--batch", REQUEST_SAMPLES * shards // 3]


def ingest(args, to, start, minutes):
    code, result = promload(args, "ingest", *to, "--series", args.series, "--start", start, "--duration", f"{minutes}m")
    if code != 0:
        sys.exit(f"not all samples were taken: {result}")


def measure(args, norn, shards):
    """Returns, for each sample, the bytes between ingesters and in one log, and the microseconds of processor time."""
    first = free_ports(PORTS)
    with tempfile.TemporaryDirectory(prefix="norn-bench-") as directory:
        cluster = Cluster(norn, directory, first, False, shards)
        try:
            cluster.wait_for_answer()
            start = int(time.time()) // 60 * 60 - (args.minutes + WARM_MINUTES) * 60
            ingest(args, receivers(first, shards), start, WARM_MINUTES)
            before = network_bytes(first), log_bytes(directory), cluster.cpu() * 1e6
            ingest(args, receivers(first, shards), start + WARM_MINUTES * 60, args.minutes)
            after = network_bytes(first), log_bytes(directory), cluster.cpu() * 1e6
        finally:
            cluster.stop()
    return [(late - early) / (args.series * args.minutes * 4) for early, late in zip(before, after)]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--norn", action="append", required=True)
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--minutes", type=int, default=10)
    args = parser.parse_args()
    print("| for each sample | bytes of replication | bytes between ingesters | bytes in one log | processor time, µs |\n|---|---|---|---|---|")
    for norn in args.norn:
        figures = [measure(args, norn, 1)[0], *measure(args, norn, 3)]
        print(f"| {norn} | " + " | ".join(f"{figure:.2f}" for figure in figures) + " |")


if __name__ == "__main__":
    main()
