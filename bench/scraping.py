#!/usr/bin/env python3
"""Has Prometheus and Norn scrape the same targets, one after the other, and prints what a million samples cost.

The targets are promload's `scrape-farm`. `norn cluster` counts with all of its processes and three replicas.
"""

import argparse
import json
import time
from collections.abc import Callable

from harness import client, systems
from harness.cluster import LaunchedCluster
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.systems import System

# The last scrapes may still be on their way.
DELAY_SECONDS = 5
SYSTEMS: dict[str, Callable[[Lab, argparse.Namespace, str], System]] = {
    "prometheus": lambda lab, args, config: systems.prometheus(lab, args.peers, config=config),
    "standalone": lambda lab, args, config: systems.standalone(lab, args.norn, config=config),
    "cluster": lambda lab, args, config: LaunchedCluster(lab, args.norn, config=config),
}


def measure(lab: Lab, args: argparse.Namespace, name: str) -> dict[str, object]:
    farm = System(lab, "farm")
    address = lab.address()
    flags = [f"--targets={args.targets}", f"--series-per-target={args.series}", f"--listen={address}", "--format=text"]
    url = farm.serve("farm", address, [args.promload, "scrape-farm", *flags])
    farm.wait("the targets", lambda: client.get(f"{url}/stats"))
    system = SYSTEMS[name](lab, args, client.get(f"{url}/prometheus.yml?interval={args.interval}s").decode())
    time.sleep(args.warmup)
    before = json.loads(client.get(f"{url}/stats"))
    cpu = system.cost(lambda: time.sleep(args.seconds))
    after = json.loads(client.get(f"{url}/stats"))
    samples = after["samples"] - before["samples"]
    up = f"up{{job='farm'}}[{args.seconds}s] offset {DELAY_SECONDS}s"
    return {
        "processor seconds per million samples": cpu / samples * 1e6,
        "memory, MB": system.megabytes("VmRSS"),
        "samples per second": samples / args.seconds,
        "% of the scrapes that were due": 100
        * (after["scrapes"] - before["scrapes"])
        / (args.targets * args.seconds / args.interval),
        "failed scrapes": round(system.number(f"sum(count_over_time({up})) - sum(sum_over_time({up}))")),
    }


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload", "peers")
    parser.add_argument("--targets", type=int, default=500)
    parser.add_argument("--series", type=int, default=1000, help="of each target")
    parser.add_argument("--interval", type=int, default=5, help="seconds")
    parser.add_argument("--warmup", type=int, default=40, help="seconds before anything counts")
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--only", action="append", choices=SYSTEMS)
    args = parser.parse_args()
    columns = []
    for name in args.only or SYSTEMS:
        with Lab(args.port) as lab:
            columns.append(measure(lab, args, name))
    print_columns("", args.only or SYSTEMS, columns)


if __name__ == "__main__":
    main()
