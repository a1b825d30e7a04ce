#!/usr/bin/env python3
"""Times every feature through the interface that users call, beside the best peer and the last release.

    bench/features.py --peers DIR [--before OTHER-NORN] [--seed 7]
    bench/features.py --peers DIR --rows lists blocks/native-quantile --sizes large --layouts standalone

Each row is measured at two sizes. Progress goes to standard error, and the table, worst ratio first, to standard output.

The exit status is 1 if a row failed or its answers disagree. A high ratio does not change it.
bench/METHODS.md has the method. It needs the packages of bench/requirements.txt.
"""

import argparse
import os
import sys
import time

from harness.command import parser_of
from harness.processes import Lab
from survey import alerting, commands, heads, past, pushes, restarts, rules, scraping, targets
from survey.results import LAYOUTS, Measurement, print_report
from survey.trial import SIZES, Group, Trial, is_selected, note_failure

GROUPS = [
    heads.GROUP,
    past.YESTERDAY_GROUP,
    past.WEEKS_GROUP,
    pushes.GROUP,
    scraping.GROUP,
    rules.GROUP,
    alerting.GROUP,
    targets.GROUP,
    commands.GROUP,
    restarts.GROUP,
]


def run_group(group: Group, size: str, args: argparse.Namespace) -> list[Measurement]:
    """Measures the selected rows in new systems. If the group fails, so do the rows that it has not measured."""
    rows = [row for row in group.rows if is_selected(row, args.rows)]
    if not rows:
        return []
    began = time.monotonic()
    failures: dict[str, str] = {}
    with Lab(args.port) as lab:
        trial = Trial(lab, args, size, rows)
        with note_failure(failures, "its group"):
            group.measure(trial)
    measured = {measurement.row for measurement in trial.measurements}
    lacking = [Measurement(row, size, failures=dict(failures)) for row in rows if failures and row not in measured]
    print(f"{len(rows)} {size} rows took {time.monotonic() - began:.0f} s", *failures.values(), file=sys.stderr)
    return trial.measurements + lacking


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("--before", type=os.path.abspath, help="the last release")
    parser.add_argument("--seed", type=int, default=1, help="of all names, values and times that are drawn")
    parser.add_argument("--rows", nargs="+", default=["*"], help="names, their first parts, or patterns such as '*native*'")
    parser.add_argument("--sizes", nargs="+", choices=SIZES, default=SIZES, help="by default both")
    parser.add_argument("--layouts", nargs="+", choices=LAYOUTS, default=LAYOUTS, help="by default all")
    parser.add_argument("--list", action="store_true", help="print the names of the rows")
    args = parser.parse_args()
    rows = [row for group in GROUPS for row in group.rows]
    if unknown := [pattern for pattern in args.rows if not any(is_selected(row, [pattern]) for row in rows)]:
        parser.error(f"no row matches {', '.join(unknown)}: see --list")
    if args.list:
        print(*(row for row in rows if is_selected(row, args.rows)), sep="\n")
        return
    if missing := [binary for binary in (args.norn, args.before) if binary and not os.access(binary, os.X_OK)]:
        parser.error(f"not a program: {', '.join(missing)}")
    measurements: list[Measurement] = []
    try:
        for group in GROUPS:
            for size in args.sizes:
                measurements += run_group(group, size, args)
    finally:
        # An interrupted run still shows the groups that it has finished.
        print_report(measurements, args.seed)
    if failed := sum(bool(measurement.failures) for measurement in measurements):
        sys.exit(f"{failed} measurements failed, or their answers disagree")


if __name__ == "__main__":
    main()
