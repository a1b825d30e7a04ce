#!/usr/bin/env python3
"""Measures the time from starting `norn standalone` until it is ready: with nothing on disk, after SIGTERM, and after SIGKILL.

Several binaries take turns, so that other work on the machine slows all of them alike.
With --cluster it is `norn cluster`, whose launcher says when all nine processes are ready.
"""

import argparse
import signal
import statistics
import time

from harness.cluster import LaunchedCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.systems import standalone

# Each start, with the signal that ends it.
STARTS = {"empty": signal.SIGTERM, "after SIGTERM": signal.SIGKILL, "after SIGKILL": signal.SIGTERM}


def measure(norn: str, args: argparse.Namespace) -> list[tuple[float, float]]:
    """Returns the seconds and the processor seconds of each start."""
    figures = []
    with Lab(args.port) as directory:
        for how in STARTS.values():
            with Lab(args.port, directory.home, poll_seconds=0.002) as lab:
                began = time.monotonic()
                system = LaunchedCluster(lab, norn) if args.cluster else standalone(lab, norn)
                figures.append((time.monotonic() - began, system.cpu()))
                pids = system.pids()
                system.stop(how=how)
                # The children of a killed launcher exit by themselves.
                system.wait_for_exit(pids)
    return figures


def main() -> None:
    parser = parser_of(__doc__)
    parser.add_argument("binaries", nargs="*", default=["target/dist/norn"])
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--cluster", action="store_true")
    args = parser.parse_args()
    rounds = [{norn: measure(norn, args) for norn in args.binaries} for _ in range(args.rounds)]
    print_head("", "start", "median s", "fastest s", "CPU s")
    for norn in args.binaries:
        for number, start in enumerate(STARTS):
            seconds, cpu = zip(*(figures[norn][number] for figures in rounds))
            print_row(norn, start, statistics.median(seconds), min(seconds), statistics.median(cpu))


if __name__ == "__main__":
    main()
