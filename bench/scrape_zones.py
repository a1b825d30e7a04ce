#!/usr/bin/env python3
"""Counts the scraped bytes that cross zones, and what becomes of the targets of a zone whose scrapers die.

    bench/scrape_zones.py [--norn PATH] [--targets 3000] [--interval 15]

Two scrapers in each of three zones share targets that one HTTP server stands for. After three intervals those of one zone are killed.
The server notes each request. The exit status is 1 if a target was scraped twice in an interval, or did not resume.
"""

import argparse
import asyncio
import re
import resource
import socket
import sys
import threading
import time
from collections import defaultdict
from itertools import pairwise

from harness import client
from harness.cluster import ZONES, LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab

SCRAPERS = [f"scraper-{number}" for number in range(2 * ZONES)]
PAGE = b"# TYPE temperature gauge\ntemperature 21\n"
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: %d\r\n\r\n%s" % (len(PAGE), PAGE)
LEASE_SECONDS = 10

# The times of the requests for each path.
requests: defaultdict[bytes, list[float]] = defaultdict(list)


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            request = await reader.readuntil(b"\r\n\r\n")
            requests[request.split()[1]].append(time.monotonic())
            writer.write(RESPONSE)
    except asyncio.IncompleteReadError, ConnectionError:
        writer.close()


async def serve(listener: socket.socket) -> None:
    server = await asyncio.start_server(answer, sock=listener, backlog=4096)
    await server.serve_forever()


def scraped_bytes(cluster: LocalCluster) -> tuple[float, float]:
    """Returns the bytes from other zones, and all bytes."""
    pages = b"".join(client.get(f"{cluster.urls[name]}/metrics") for name in SCRAPERS).decode()
    counts = re.findall(r'^norn_scraper_response_bytes_total{target_zone="(\w+)"} (\S+)$', pages, re.MULTILINE)
    return sum(float(count) for zone, count in counts if zone != "same"), sum(float(count) for _, count in counts)


def start_scrapers(cluster: LocalCluster, address: str, args: argparse.Namespace) -> None:
    groups = []
    for number in range(args.targets):
        labels = {"__metrics_path__": f"/{number}", "instance": str(number), "__zone__": f"zone-{number % ZONES}"}
        groups.append({"targets": [address], "labels": labels})
    job = {"job_name": "pods", "scrape_interval": f"{args.interval}s", "static_configs": groups}
    path = cluster.file("prometheus.yml", {"scrape_configs": [job]})
    for name in SCRAPERS:
        cluster.start(name, f"--config.prometheus-file={path}")
    cluster.wait_ready()
    owned = "prometheus_target_scrape_pool_targets"
    cluster.wait("shared targets", lambda: sum(cluster.metric(name, owned) for name in SCRAPERS) == args.targets)
    time.sleep(args.interval)


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("--targets", type=int, default=3000)
    parser.add_argument("--interval", type=int, default=15, help="seconds")
    args = parser.parse_args()
    # Each target keeps a connection.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=asyncio.run, args=(serve(listener),), daemon=True).start()
    with Lab(args.port) as lab:
        cluster = LocalCluster(lab, args.norn, ingesters=ZONES)
        cluster.boot()
        start_scrapers(cluster, f"127.0.0.1:{listener.getsockname()[1]}", args)
        requests.clear()
        before = scraped_bytes(cluster)
        time.sleep(3 * args.interval)
        crossed, total = (now - earlier for now, earlier in zip(scraped_bytes(cluster), before))
        killed = time.monotonic()
        cluster.stop(*SCRAPERS[::ZONES])
        time.sleep(LEASE_SECONDS + 3 * args.interval)
    resumed = [next((at - killed for at in times if at > killed + 1), None) for times in requests.values()]
    waits = [wait for wait in resumed if wait is not None]
    twice = sum(later - earlier < args.interval / 2 for times in requests.values() for earlier, later in pairwise(times))
    print_head("bytes that cross zones, %", "targets that resumed", "the last after, s", "scraped twice")
    print_row(100 * crossed / total, f"{len(waits)} of {args.targets}", max(waits), twice)
    sys.exit(0 if twice == 0 and len(waits) == args.targets else 1)


if __name__ == "__main__":
    main()
