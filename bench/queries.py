#!/usr/bin/env python3
"""Asks Norn, Prometheus and VictoriaMetrics real rules and dashboards, by turns, and compares processor time and answers.

    bench/queries.py load DIR --data-set kubernetes --files kube-prometheus/manifests
    bench/queries.py measure DIR [SUITE...] [--before OTHER-NORN]
    bench/queries.py serve DIR --systems cluster

`load` fills DIR once, with the systems that it does not have yet. `measure` and `serve` run on copies of it.

  data set     its files                                    its suites
  kubernetes   kube-prometheus's manifests                  rules, panels, windows; live on request
  month        none                                         month, memory
  node         dashboards of the node exporter              panels
  istio        Istio's dashboards                           panels
  slo          the rules that Sloth makes of its examples   rules

The exit status is 1 if Norn refuses a query that Prometheus answers, or gives another answer. bench/METHODS.md has the method.
It needs the packages of bench/requirements.txt.
"""

import argparse
import dataclasses
import json
import os
import re
import sys
import time
from pathlib import Path

from harness.command import parser_of
from harness.processes import Lab
from workload import measure, suites
from workload.data_sets import DATA_SETS
from workload.files import Files
from workload.live import live
from workload.load import latest_end, load
from workload.store import BEFORE, LAYOUTS, PEERS, Store
from workload.suites import Query

# In the order in which they run: `memory` restarts the systems, and `live` adds samples.
SUITES = ["rules", "panels", "windows", "month", "memory", "live"]
PASSES = 4
# Two small queries need more passes than a sum of hundreds.
WINDOWS_PASSES = 12


def queries_of(suite: str, files: Files, store: Store, args: argparse.Namespace) -> list[Query]:
    if args.query:
        return [Query(expression, expression, args.range, args.step) for expression in args.query]
    variables = store.variables | dict(pair.split("=", 1) for pair in args.variable)
    known = {"rules": suites.rules(files), "panels": suites.panels(files, variables), "windows": suites.WINDOWS}
    known |= {"month": suites.MONTH, "memory": suites.MEMORY}
    return [query for query in known[suite] if re.search(args.match, f"{query.name} {query.expression}")]


def measure_suites(store: Store, args: argparse.Namespace) -> bool:
    files = Files(args.files or store.files)
    chosen = sorted(args.suites, key=SUITES.index) or (["query"] if args.query else DATA_SETS[store.data_set].suites)
    is_right = True
    details = {}
    with Lab(args.port) as lab:
        systems = store.start_copies(lab, args)
        for suite in chosen:
            if suite == "live":
                is_right &= live(store, files, systems)
            elif suite == "memory":
                measure.memory(queries_of(suite, files, store, args), systems, store.end)
            elif queries := queries_of(suite, files, store, args):
                passes = args.passes or (WINDOWS_PASSES if suite == "windows" else PASSES)
                results = measure.run(queries, systems, store.end, passes, {"nocache": "1"} if args.no_cache else {})
                is_right &= measure.report(suite, results, systems)
                details[suite] = [dataclasses.asdict(result) for result in results]
    if args.json:
        args.json.write_text(json.dumps(details, indent=1))
    return is_right


def serve(store: Store, args: argparse.Namespace) -> None:
    with Lab(args.port) as lab:
        store.start_copies(lab, args)
        print(f"The data ends at time={store.end}. Logs are in {lab.home}.", flush=True)
        time.sleep(args.minutes * 60)


def parse() -> argparse.Namespace:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("command", choices=["load", "measure", "serve"])
    parser.add_argument("directory", type=Path)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"of {', '.join(SUITES)}")
    parser.add_argument("--systems", type=lambda text: text.split(","), help=f"of {','.join(PEERS + LAYOUTS)}; all by default")
    parser.add_argument(
        "--before", type=os.path.abspath, help=f"a second build, which runs as standalone{BEFORE} and cluster{BEFORE}"
    )
    parser.add_argument(
        "--files", type=os.path.abspath, action="append", help="a directory of rules and dashboards; may be repeated"
    )
    loading = parser.add_argument_group("the first load")
    loading.add_argument("--data-set", choices=DATA_SETS, default="kubernetes")
    loading.add_argument("--scale", type=float, default=1, help="multiplies the numbers of nodes and pods")
    measuring = parser.add_argument_group("measure")
    measuring.add_argument("--passes", type=int, help=f"the first is not counted; {PASSES} by default")
    measuring.add_argument("--match", default="", help="only queries whose name or text matches this regular expression")
    measuring.add_argument("--query", action="append", help="ask this in place of a suite's queries; may be repeated")
    measuring.add_argument("--range", type=int, default=0, help="seconds; makes --query a graph")
    measuring.add_argument("--step", type=int, default=30, help="seconds")
    measuring.add_argument("--variable", action="append", default=[], metavar="NAME=VALUE", help="of the dashboards")
    measuring.add_argument("--no-cache", action="store_true", help="graphs bypass result caches, as if each were new")
    measuring.add_argument("--json", type=Path, help="write every query's text and figures to this file")
    parser.add_argument_group("serve").add_argument("--minutes", type=float, default=10, help="until the systems stop")
    args = parser.parse_intermixed_args()
    args.systems = args.systems or PEERS + LAYOUTS
    if unknown := set(args.suites) - set(SUITES) | set(args.systems) - set(PEERS + LAYOUTS):
        parser.error(f"no such suite or system: {', '.join(sorted(unknown))}")
    if args.before:
        args.systems += [name + BEFORE for name in args.systems if name in LAYOUTS]
    return args


def main() -> None:
    args = parse()
    if not (args.directory / "data.json").exists():
        if args.command != "load":
            sys.exit(f"{args.directory} has no data: run load first")
        args.directory.mkdir(parents=True, exist_ok=True)
        if any(args.directory.iterdir()):
            sys.exit(f"{args.directory} holds other files: choose a new directory")
        Store(args.directory, args.data_set, args.scale, latest_end(), args.files or []).save()
    store = Store.open(args.directory)
    if args.command == "load":
        load(store, args)
    elif args.command == "serve":
        serve(store, args)
    elif not measure_suites(store, args):
        sys.exit(1)


if __name__ == "__main__":
    main()
