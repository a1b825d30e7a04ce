#!/usr/bin/env python3
"""Counts the bytes that a replicated sample takes between ingesters, and in the log of one.

    bench/zones.py --promload PATH --norn PATH [--norn PATH]... [--series 100000] [--minutes 10]

Three ingesters, each in a zone of its own, get remote write in turn. The first minutes create the series and are not counted. Bytes between
ingesters are the TCP payload of their gRPC connections in both directions: batches on their way to leaders, log entries on their way to two
followers, answers and heartbeats. Needs `ss` of iproute2. Everything runs on 127.0.0.1 and stops by itself.
"""

import argparse
import glob
import re
import subprocess
import sys
import tempfile
import time

from beside import promload
from doors import PORTS, Cluster, until_answered
from explosion import free_ports

# Until each ingester has seen each series, and need not send its labels any more.
WARM_MINUTES = 3


def network_bytes(first):
    ports = " or ".join(f"sport = :{first + 2 * at}" for at in range(3))
    sockets = subprocess.run(["ss", "-tinH", f"( {ports} )"], check=True, capture_output=True, text=True).stdout
    return sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", sockets)))


def log_bytes(directory):
    """Returns how far the log of one ingester is written. Segments begin as zeros; the load must end before one is used again."""
    segments = sorted(glob.glob(f"{directory}/open/ingester-0/**/*.wal", recursive=True))
    if not segments[0].endswith("0001.wal"):
        sys.exit("the log was cut: take fewer series or minutes")
    return sum(len(open(segment, "rb").read().rstrip(b"\0")) for segment in segments)


def ingest(args, first, start, minutes):
    urls = [word for at in range(3) for word in ("--url", f"http://127.0.0.1:{first + 2 * at + 1}/api/v1/write")]
    code, result = promload(args, "ingest", *urls, "--series", args.series, "--start", start, "--duration", f"{minutes}m")
    if code != 0:
        sys.exit(f"not all samples were taken: {result}")


def measure(args, norn, directory):
    first = free_ports(PORTS)
    cluster = Cluster(norn, directory, first, False)
    try:
        until_answered(cluster, "the first query", lambda: cluster.query(0))
        start = int(time.time()) // 60 * 60 - (args.minutes + WARM_MINUTES) * 60
        ingest(args, first, start, WARM_MINUTES)
        before = network_bytes(first), log_bytes(directory), cluster.cpu() * 1e6
        ingest(args, first, start + WARM_MINUTES * 60, args.minutes)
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
    print("| for each sample | bytes between ingesters | bytes in one log | processor time, µs |\n|---|---|---|---|")
    for norn in args.norn:
        with tempfile.TemporaryDirectory(prefix="norn-bench-") as directory:
            print(f"| {norn} | " + " | ".join(f"{figure:.2f}" for figure in measure(args, norn, directory)) + " |")


if __name__ == "__main__":
    main()
