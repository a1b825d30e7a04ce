#!/usr/bin/env python3
"""Upgrades a local cluster from one release to another and back, process by process, under a steady load.

The cluster and a second querier start with the binary `--before`. Each process is stopped with SIGTERM and started with `--norn`;
then each goes back, and forward again. A client asks all the time, and the other querier only when one refuses the connection.
At the end the level is raised, and `promload verify` must find every acknowledged sample.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import threading
import time

from harness import client
from harness.cluster import LaunchedCluster
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.promload import Promload, report_of

ORDER = "ingester-0 ingester-1 ingester-2 gateway querier querier-1 ruler scraper-0 scraper-1 compactor"
QUERY_TIMEOUT_SECONDS = 30


class Asker(threading.Thread):
    """Asks one querier, and the other when the first refuses the connection."""

    def __init__(self, queriers: list[str]) -> None:
        super().__init__(daemon=True)
        self.queriers = queriers
        self.stopping = threading.Event()
        self.seconds: list[float] = []
        self.failures: list[str] = []
        self.warnings: list[str] = []

    def ask(self) -> None:
        url = client.api_url(self.queriers[0], "query", query="count(up)")
        body = json.loads(client.get(url, headers=client.NO_KEEP_ALIVE, timeout=QUERY_TIMEOUT_SECONDS))
        if not body["data"]["result"]:
            raise ValueError(json.dumps(body))
        self.warnings += body.get("warnings", [])

    def run(self) -> None:
        while not self.stopping.wait(0.01):
            began = time.monotonic()
            try:
                try:
                    self.ask()
                except ConnectionRefusedError:
                    self.queriers.reverse()
                    self.ask()
            except (OSError, ValueError) as error:
                self.failures.append(repr(error)[:200])
            self.seconds.append(time.monotonic() - began)


def add_querier(cluster: LaunchedCluster, norn: str) -> None:
    """Starts a copy of the launcher's querier, with another name and other ports."""
    grpc, http = cluster.lab.address(), cluster.lab.address()
    text = (cluster.home / "data/cluster/querier/norn.yml").read_text()
    text = text.replace(cluster.grpc["querier"], grpc).replace(cluster.url.removeprefix("http://"), http)
    config = cluster.file("querier-1.yml", re.sub(r"\bquerier\b", "querier-1", text))
    jobs = [word for word in cluster.commands["querier"] if word.startswith("--config.prometheus-file=")]
    cluster.serve("querier-1", http, [norn, "querier", f"--config.file={config}", *jobs])
    cluster.wait_ready("querier-1")


def measure(lab: Lab, args: argparse.Namespace) -> dict[str, object]:
    cluster = LaunchedCluster(lab, args.before)
    add_querier(cluster, args.before)
    promload = Promload(lab, args.promload)
    # The cluster scrapes itself, so much older samples would be late ones.
    flags = {"start": int(time.time()) - args.minutes * 60 - 60, "duration": f"{args.minutes}m", "give_up": "120s"}
    flags |= {"series": args.series // 2, "rate": args.rate // 2}
    journals = {seed: cluster.home / f"journal-{seed}" for seed in (1, 2)}
    loads = [
        promload.start("ingest", url=cluster.write_urls[seed - 1], seed=seed, journal=journals[seed], **flags)
        for seed in journals
    ]
    cluster.wait("the first scrape", lambda: cluster.number("count(up)"))
    asker = Asker([cluster.urls["querier"], cluster.urls["querier-1"]])
    asker.start()
    figures: dict[str, object] = {}
    for name, binary in (("upgrade", args.norn), ("back", args.before), ("upgrade again", args.norn)):
        began = time.monotonic()
        for member in ORDER.split():
            cluster.stop_member(member, signal.SIGTERM)
            cluster.start_member(member, binary)
        figures[f"{name}, s"] = time.monotonic() - began
    raise_level = [args.norn, "admin", "level", "raise", f"--cluster.address={cluster.grpc['ingester-0']}"]
    raise_level.append(f"--cluster.key-file={cluster.home}/data/cluster/key")
    figures["level"] = " ".join(subprocess.check_output(raise_level, text=True).split())
    sent = [report_of(load) for load in loads]
    asker.stopping.set()
    asker.join()
    for journal in journals.values():
        promload.run("verify", url=cluster.url, journal=journal)
    return figures | {
        "queries": len(asker.seconds),
        "failed": f"{len(asker.failures)} {asker.failures[:3] or ''}",
        "with a warning": f"{len(asker.warnings)} {asker.warnings[:3] or ''}",
        "slowest query, s": max(asker.seconds),
        "writes sent again": sum(report["retries"] for report in sent),
        "samples, none lost": sum(report["samples_acked"] for report in sent),
    }


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--before", type=os.path.abspath, required=True, help="the binary of the release before")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=20_000, help="samples a second")
    parser.add_argument("--minutes", type=int, default=10, help="virtual minutes of load")
    args = parser.parse_args()
    with Lab(args.port) as lab:
        print_columns("", [""], [measure(lab, args)])


if __name__ == "__main__":
    main()
