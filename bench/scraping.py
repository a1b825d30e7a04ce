#!/usr/bin/env python3
"""Has Prometheus and Norn scrape the same targets at the same time, and prints what that costs, in all and for each role.

By default there are 150,000 series, every 15 seconds for three minutes, while 13 % of them are replaced. Idle time counts.
The exit status is 1 if a system lacks scrapes or samples. It needs the packages of bench/requirements.txt.
"""

import argparse
import sys
import time

from harness.command import parser_of
from harness.processes import Lab
from harness.usage import print_roles, watch
from workload.measure import Table
from workload.monitors import Job, add_system_flags, report_scrapes, start_monitors
from workload.pods import make_pods, parse_series
from workload.targets import Targets, make_pages

# Until the targets are discovered and the leaders have moved to their preferred nodes.
START_SECONDS = 15
WARM_INTERVALS = 2


def measure(lab: Lab, args: argparse.Namespace) -> bool:
    warm_seconds = START_SECONDS + WARM_INTERVALS * args.interval
    seconds = args.rounds * args.interval
    pages = make_pages(make_pods(args.targets, args.series, args.interval, args.churn, warm_seconds + seconds))
    targets = Targets(lab, pages, args.interval)
    monitors = start_monitors(lab, args, Job(targets))
    time.sleep(warm_seconds)
    start = time.time()
    usages = watch(monitors, start + seconds)

    series = args.targets * args.series
    samples_per_second = series / args.interval
    for usage in usages:
        print_roles(usage, usage, series, samples_per_second)
    table = Table(f"{series:,} series every {args.interval} s", monitors, "prometheus")
    table.figures("**µs a sample**", {usage.system.name: usage.millicores() * 1000 / samples_per_second for usage in usages})
    table.figures("**steady MB**", {usage.system.name: usage.median_megabytes() for usage in usages})
    table.figures("peak MB", {usage.system.name: max(usage.megabytes()) for usage in usages})
    return report_scrapes(table, monitors, targets, start, start + seconds)


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    add_system_flags(parser, ["prometheus", "standalone", "cluster"])
    parser.add_argument("--targets", type=int, default=150)
    parser.add_argument("--series", type=parse_series, default=1000, help="of each target")
    parser.add_argument("--interval", type=int, default=15, help="seconds")
    parser.add_argument("--rounds", type=int, default=9, help="the intervals that are measured")
    parser.add_argument("--churn", type=float, default=0.13, help="the share of the series that is replaced during the run")
    args = parser.parse_args()
    with Lab(args.port) as lab:
        if not measure(lab, args):
            sys.exit("a system lacks scrapes or samples, so its figures are not comparable")


if __name__ == "__main__":
    main()
