#!/usr/bin/env python3
"""One team makes new series without end on `norn cluster`, which has a limit for each team; the others must not notice.

The others write 1,000 series a team every five seconds, ask queries, and have an alert evaluated: first alone, then beside the
explosion. It prints their latency and failures, what became of the new series, and what the page of limits says of the team.
"""

import argparse
import json
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial

from harness import client
from harness.cluster import LaunchedCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.wire import one_sample_each

BATCH_SERIES = 1000
WRITE_PAUSE_SECONDS = 5.0
QUERY_PAUSE_SECONDS = 0.5
QUERY = "sum by (team) (steady)"


class Others:
    """Everybody else. Their requests are timed, by kind and phase."""

    def __init__(self, cluster: LaunchedCluster, teams: int) -> None:
        self.cluster = cluster
        self.phase = "starting"
        self.is_over = threading.Event()
        self.seconds: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
        self.failures: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        work = [("write", WRITE_PAUSE_SECONDS, partial(self.write, team)) for team in range(teams)]
        work.append(("query", QUERY_PAUSE_SECONDS, partial(self.query)))
        self.threads = [threading.Thread(target=self.repeat, args=arguments) for arguments in work]
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, kind: str, pause: float, request: Callable[[], None]) -> None:
        while not self.is_over.wait(pause):
            key, began = (kind, self.phase), time.monotonic()
            try:
                request()
            except OSError as error:
                self.failures[key].append(str(error))
            self.seconds[key].append(time.monotonic() - began)

    def write(self, team: int) -> None:
        series = ({"__name__": "steady", "id": str(number), "team": f"team-{team}"} for number in range(BATCH_SERIES))
        client.write(self.cluster.write_urls[team % 3], one_sample_each(series, time.time()))

    def query(self) -> None:
        if not self.cluster.ask("query", query=QUERY)["result"]:
            raise OSError("nothing found")

    def print_table(self) -> None:
        print_head("", "requests", "p50 ms", "p99 ms", "slowest ms", "failed")
        for key in sorted(key for key in self.seconds if key[1] != "starting"):
            seconds = sorted(self.seconds[key])
            quantiles = (1000 * seconds[int(part * (len(seconds) - 1))] for part in (0.5, 0.99, 1))
            print_row(", ".join(key), len(seconds), *quantiles, f"{len(self.failures[key])} {self.failures[key][:1] or ''}")


def explode(cluster: LaunchedCluster, count: int, seconds: float) -> str:
    """Sends new series of one team at an even pace; describes the responses."""
    began = time.monotonic()
    statuses: Counter[int] = Counter()
    refusal = b""
    for first in range(0, count, BATCH_SERIES):
        common = {"__name__": "http_requests_total", "team": "payments"}
        series = (
            common | {"path": f"/order/{number}", "pod": f"p{number % 20}"} for number in range(first, first + BATCH_SERIES)
        )
        url = cluster.write_urls[first // BATCH_SERIES % 3]
        status, text = client.send(url, one_sample_each(series, time.time()), client.REMOTE_WRITE)
        statuses[status] += BATCH_SERIES
        refusal = text if status == 400 else refusal
        time.sleep(max(0, began + (first + BATCH_SERIES) / count * seconds - time.monotonic()))
    return f"new series in {time.monotonic() - began:.0f} s, by the status of their request: {dict(statuses)}\nrefusal: {refusal[:400]!r}"


def measure(lab: Lab, args: argparse.Namespace) -> None:
    rules = [
        {"alert": "Late", "expr": f"count(steady) < {args.teams * BATCH_SERIES}"},
        {"record": "steady:sum", "expr": "sum(steady)"},
    ]
    (lab.home / "rules.yml").write_text(json.dumps({"groups": [{"name": "others", "rules": rules}]}))
    config = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [f"{lab.home}/rules.yml"],
        "norn": {"limits": {"label": "team", "series": args.limit}},
    }
    cluster = LaunchedCluster(lab, args.norn, config=config)
    cluster.wait("the limits", lambda: cluster.ask("status/limits")["label"] == "team")
    others = Others(cluster, args.teams)
    lab.callback(others.stop)
    cluster.wait("the first samples", lambda: len(cluster.ask("query", query=QUERY)["result"]) == args.teams)
    others.phase = "alone"
    time.sleep(min(60, args.minutes * 60))
    others.phase = "beside it"
    responses = explode(cluster, args.series, args.minutes * 60)
    others.stop()
    others.print_table()
    print(f"\n{responses}")
    print("page:", next(value for value in cluster.ask("status/limits")["values"] if value["value"] == "payments"))
    print("alerts that should not be:", len(cluster.ask("alerts")["alerts"]))
    print("missed evaluations:", round(cluster.metric("ruler", "prometheus_rule_group_iterations_missed_total")))
    print("peak memory of the ingesters, MB:", [round(cluster.megabytes("VmHWM", f"ingester-{number}")) for number in range(3)])


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("--series", type=int, default=3_000_000)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--limit", type=int, default=50_000, help="series of each team")
    parser.add_argument("--teams", type=int, default=10)
    args = parser.parse_args()
    with Lab(args.port) as lab:
        measure(lab, args)


if __name__ == "__main__":
    main()
