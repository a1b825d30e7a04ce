#!/usr/bin/env python3
"""What closed doors cost: the same writes and queries to two small clusters, one open, one with TLS and users for HTTP and with certificates and
a key between its processes.

Each has three ingesters, a querier and a gateway. The load and the queries are promload's. The clusters take
short turns, so whatever else the machine does meets both alike. Two equal clusters differ by some percent, so each round starts a new pair.
Latencies are the load generator's, and include its own encryption. Processor time is that of all processes of a cluster,
with one handshake for each turn of a query.

It needs openssl.
"""

import argparse
import os
import select
import signal
import statistics
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any

from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import Promload, replay_start, report_of

# The user `me` with the password `secret`.
WEB = """
tls_server_config: {cert_file: own.pem, key_file: own.key}
basic_auth_users: {me: $2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS}
"""
HEADERS = {"Authorization": "Basic bWU6c2VjcmV0"}
# Long enough that few requests are in flight at the end of a turn: their latency includes the pause.
WRITE_TURN_SECONDS = 1
TURNS_PER_QUERY = 10

# Each row has a figure for the open cluster and one for the closed one.
Rows = dict[str, list[float]]


def openssl(directory: Path, *words: str) -> None:
    subprocess.run(["openssl", *words], cwd=directory, check=True, capture_output=True)


def certificates(directory: Path) -> None:
    """Makes an authority, and one certificate with all names that the processes ask for."""
    names = ["DNS:norn.norn", "DNS:ingester.norn.norn", "DNS:localhost", "IP:127.0.0.1"]
    ec = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    openssl(directory, "req", "-x509", *ec, "-days", "2", "-subj", "/CN=bench", "-keyout", "ca.key", "-out", "ca.pem")
    openssl(directory, "req", *ec, "-subj", "/CN=own", "-keyout", "own.key", "-out", "own.csr")
    (directory / "names").write_text(f"subjectAltName={','.join(names)}\nextendedKeyUsage=serverAuth,clientAuth\n")
    signer = ["-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial"]
    openssl(directory, "x509", "-req", "-in", "own.csr", *signer, "-days", "2", "-extfile", "names", "-out", "own.pem")


def closed_cluster(lab: Lab, norn: str) -> LocalCluster:
    certificates(lab.home)
    os.environ.pop("SSL_CERT_DIR", None)
    os.environ["SSL_CERT_FILE"] = f"{lab.home}/ca.pem"
    (lab.home / "web.yml").write_text(WEB)
    (lab.home / "key").write_bytes(subprocess.check_output([norn, "key"]))
    tls = {"cert_file": f"{lab.home}/own.pem", "key_file": f"{lab.home}/own.key", "ca_file": f"{lab.home}/ca.pem"}
    settings = {"shards": 3, "key_file": f"{lab.home}/key", "tls": tls}
    cluster = LocalCluster(lab, norn, f"--web.config.file={lab.home}/web.yml", name="closed", cluster=settings)
    cluster.scheme = "https"
    cluster.headers = HEADERS
    return cluster


def with_user(url: str) -> str:
    return url.replace("https://", "https://me:secret@")


def measure_writes(promload: Promload, args: argparse.Namespace, clusters: list[LocalCluster], start: int) -> Rows:
    """Lets one load generator run at a time."""
    before = [cluster.cpu() for cluster in clusters]
    seconds = {}
    for cluster in clusters:
        urls = list(map(with_user, cluster.ingester_write_urls()))
        load = promload.start("ingest", url=urls, series=args.series, start=start, duration=f"{args.minutes}m")
        load.send_signal(signal.SIGSTOP)
        seconds[load] = 0.0
    while running := [load for load in seconds if load.poll() is None]:
        for load in running:
            began = time.perf_counter()
            load.send_signal(signal.SIGCONT)
            if load.stdout and select.select([load.stdout], [], [], WRITE_TURN_SECONDS)[0]:
                load.wait()
            load.send_signal(signal.SIGSTOP)
            seconds[load] += time.perf_counter() - began
    return {
        "writes: time for all, s": list(seconds.values()),
        "writes: median latency, ms": [report_of(load)["latency_ms"]["p50"] for load in seconds],
        "writes: processor time, s": [cluster.cpu() - earlier for cluster, earlier in zip(clusters, before)],
    }


def measure_queries(promload: Promload, args: argparse.Namespace, clusters: list[LocalCluster], end: int) -> Rows:
    def ask(cluster: LocalCluster, query: list[str]) -> Any:
        before = cluster.cpu()
        report = promload.query(with_user(cluster.url), query, end, args.repeat)
        if "error" in report:
            sys.exit(f"a query failed: {report}")
        return report | {"cpu_seconds": cluster.cpu() - before}

    latencies: Rows = {}
    used = [0.0, 0.0]
    for name, query in promload.standard_queries().items():
        if args.match not in name:
            continue
        # This also fills the caches of both before they are timed.
        one, other = (ask(cluster, query) for cluster in clusters)
        if any(one[key] != other[key] for key in ["series", "points", "labels_checksum", "values_checksum"]):
            sys.exit(f"the answers differ: {one} {other}")
        turns: list[list[float]] = [[], []]
        for turn in range(TURNS_PER_QUERY):
            for at in (0, 1) if turn % 2 else (1, 0):
                report = ask(clusters[at], query)
                turns[at].append(report["p50_ms"])
                used[at] += report["cpu_seconds"]
        latencies[f"`{name}`, ms"] = [statistics.median(own) for own in turns]
    sums = [sum(column) for column in zip(*latencies.values())]
    return {"queries: sum of median latencies, ms": sums, "queries: processor time, s": used} | latencies


def one_round(args: argparse.Namespace) -> Rows:
    with Lab(args.port) as lab:
        open_cluster = partial(LocalCluster, lab, args.norn, cluster={"shards": 3})
        clusters = [
            open_cluster(name="open"),
            open_cluster(name="also-open") if args.both_open else closed_cluster(lab, args.norn),
        ]
        for cluster in clusters:
            cluster.boot("gateway-0")
        promload = Promload(lab, args.promload)
        start = replay_start(args.minutes * 60)
        written = measure_writes(promload, args, clusters, start)
        for cluster in clusters:
            cluster.settle()
        return written | measure_queries(promload, args, clusters, start + args.minutes * 60)


def print_table(rounds: list[Rows]) -> None:
    print_head(f"mean of {len(rounds)} pairs", "open", "closed", "more, %", "standard error", "least and most of a pair")
    for name in rounds[0]:
        pairs = [rows[name] for rows in rounds]
        more = [100 * (closed / opened - 1) for opened, closed in pairs]
        error = statistics.stdev(more) / len(more) ** 0.5 if len(more) > 1 else ""
        print_row(name, *map(statistics.mean, zip(*pairs)), statistics.mean(more), error, f"{min(more):.1f} to {max(more):.1f}")


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    for name, default in [("series", 100_000), ("minutes", 120), ("repeat", 5), ("rounds", 5)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--match", default="", help="only queries whose name contains this")
    parser.add_argument(
        "--both-open", action="store_true", help="leave the second cluster open too, to see the error of the method"
    )
    args = parser.parse_args()
    print_table([one_round(args) for _ in range(args.rounds)])


if __name__ == "__main__":
    main()
