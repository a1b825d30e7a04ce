#!/usr/bin/env python3
"""Has Norn's cluster, Prometheus, and VictoriaMetrics with vmagent and vmalert monitor the same Kubernetes cluster at once.

    bench/whole_job.py kube-prometheus/manifests --peers DIR [--before OTHER-NORN] [--empty]

Each gets an hour of history. It then scrapes the targets, evaluates kube-prometheus's rules and answers its open dashboards
for two periods of three minutes. Norn and Prometheus cut a block in the second. With --empty there is no history, and the run
takes a short window for each cut, and 0.75 more. It prints processor time and memory for each period, in all and for each role.

The exit status is 1 if a system lacks samples or blocks, if a rule or a refresh failed or was skipped, or if a
process of Norn passed the chart's memory limit.
bench/METHODS.md has the method. It needs the packages of bench/requirements.txt.
"""

import argparse
import itertools
import math
import sys
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from harness import client
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.systems import System
from harness.usage import Usage, print_roles, read_machine_idle_seconds, take_readings, watch
from workload import suites
from workload.chart import report_memory
from workload.files import Files
from workload.incident import add_rule_results
from workload.kubernetes import CHURN_AHEAD, kubernetes
from workload.live import recorded_names
from workload.measure import Table
from workload.monitored import SCRAPE_INTERVAL_SECONDS, read_minute_ms, start_empty, start_monitoring, write_histories
from workload.monitors import Job, add_system_flags, count_missed_evaluations, report_scrapes, start_monitors
from workload.samples import HOUR, MINUTE, Data
from workload.store import BEFORE, LAYOUTS
from workload.targets import Targets, make_pages, sum_over_period
from workload.viewers import Viewer, open_dashboards

DASHBOARDS = ["k8s-resources-cluster", "k8s-resources-namespace", "nodes"]
HISTORY_MS = HOUR
# The history begins on a whole interval of all series, or some would have a sample in the window before.
SAMPLE_INTERVAL_MS_MAX = 3 * MINUTE
# The estimated time in which one system starts, and takes the history of 30,000 series.
START_SECONDS = 5
LOAD_SECONDS_PER_SCALE = 2
# Every target has been scraped by then, and the rules have made their series.
WARM_SECONDS = 75
# When the first window is cut, in windows from its start.
NORN_CUT_WINDOWS = 1.25
PROMETHEUS_CUT_WINDOWS = 1.5
# With history, the cuts are due this long after the first period.
CUT_MARGIN_SECONDS = 10
# Without history, the steady time and the run end after this many windows.
STEADY_WINDOWS = 1.2
WINDOWS_BEYOND_CUTS = 0.75
WINDOW_SECONDS = 240
WINDOW_SECONDS_MIN = 120
# vmalert evaluates for a time up to this long ago, so the last results are not counted.
RULE_DELAY_SECONDS = 60
# The longest interval of kube-prometheus's groups, so that all whole periods have the same work.
PERIOD_SECONDS = 180


class Run(NamedTuple):
    """Systems that have begun to monitor. Times are in seconds."""

    title: str
    monitors: Sequence[System]
    targets: Targets
    # What a user has chosen in the dashboards.
    variables: Mapping[str, str]
    # The measured time begins later if the systems are not warm by then.
    start_min: float
    # No block is cut before this time.
    steady_end: float
    end: float


def choose_window_ms(seconds: int, start_ms: int) -> int:
    """Returns a slightly longer window that begins at a time. Windows are aligned to the clock, and this spares waiting for one."""
    return next(window_ms for window_ms in itertools.count(seconds * 1000) if start_ms % window_ms < 1000)


def count_blocks(system: System) -> int:
    name = "prometheus_tsdb_blocks_loaded" if system.name == "prometheus" else "norn_ingester_blocks_published_total"
    return round(sum(system.metric(process, name) for process in system.running))


def describe_period(usage: Usage, viewer: Viewer, start: float) -> dict[str, object]:
    roles = usage.group_by_role().items()
    return {
        "system": usage.system.name,
        "millicores": usage.millicores(),
        "median MB": usage.median_megabytes(),
        "peak MB": max(usage.megabytes()),
        "slowest refresh, s": max((refresh.seconds for refresh in viewer.refreshes if refresh.ended >= start), default=""),
        "blocks": count_blocks(usage.system),
        "missed evaluations so far": count_missed_evaluations(usage.system),
        "millicores/MB by role": ", ".join(
            f"{role} {usage.millicores(*names):.0f}/{usage.median_megabytes(*names):.0f}" for role, names in roles
        ),
    }


def watch_periods(viewers: Sequence[Viewer], start: float, end: float) -> list[Usage]:
    """Prints each period as soon as it is over, so that a run that fails late still shows what grew."""
    usages = watch([viewer.system for viewer in viewers], start)
    for offset in range(0, round(end - start), PERIOD_SECONDS):
        began = time.time()
        idle_before = read_machine_idle_seconds()
        take_readings(usages, max(min(start + offset + PERIOD_SECONDS, end), began + 1))
        ended = time.time()
        machine = {"minute": (ended - start) / 60, "free cores": (read_machine_idle_seconds() - idle_before) / (ended - began)}
        rows = [machine | describe_period(usage.select(began, ended), viewer, began) for usage, viewer in zip(usages, viewers)]
        if offset == 0:
            print_head(*rows[0])
        for row in rows:
            print_row(*row.values())
    return usages


def list_rule_errors(system: System) -> list[str]:
    groups = client.ask(system.urls.get("vmalert", system.url), "rules")["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    return [f"{rule['name']} is {rule['health']}: {rule.get('lastError', '')}" for rule in rules if rule["health"] != "ok"]


def report_work(table: Table, viewers: Sequence[Viewer], files: Files, start: float, end: float) -> bool:
    """Prints what shows that the systems did the same work; returns whether none of it failed."""
    monitors = [viewer.system for viewer in viewers]
    blocks = {system.name: count_blocks(system) for system in monitors if system.name != "victoria"}
    recorded = {
        system.name: sum(sum_over_period(system, "count_over_time", name, start, end) for name in recorded_names(files))
        for system in monitors
    }
    errors = {viewer.system.name: list_rule_errors(viewer.system) + viewer.errors for viewer in viewers}
    table.notes("blocks", blocks)
    table.notes("samples recorded by rules", recorded)
    table.notes(
        f"panels with data, of {len(viewers[0].panels)}", {viewer.system.name: len(viewer.with_data) for viewer in viewers}
    )
    table.notes("failed rules and panels", {name: len(texts) for name, texts in errors.items()})
    for name, texts in errors.items():
        if texts:
            print(f"{name}, first failure: {texts[0]}", file=sys.stderr)
    return all(blocks.values()) and all(recorded.values()) and not any(errors.values())


def report_usage(usages: Sequence[Usage], run: Run, start: float, steady_end: float, peer: str) -> Table:
    targets = run.targets
    end = run.end
    series = targets.count_series(start, start)
    steady_parts = [usage.select(start, steady_end) for usage in usages]
    for usage, steady in zip(usages, steady_parts):
        print_roles(usage, steady, series, series / targets.interval)
    title = f"{run.title}: {series:,} series, and {targets.count_series(start, end) - series:,} new ones in {end - start:.0f} s"
    table = Table(title, [usage.system for usage in usages], peer)
    table.figures("**millicores, with the cut**", {usage.system.name: usage.millicores() for usage in usages})
    table.figures("millicores before the cut", {usage.system.name: usage.millicores() for usage in steady_parts})
    table.figures("**steady MB**", {usage.system.name: usage.median_megabytes() for usage in steady_parts})
    table.figures("peak MB", {usage.system.name: max(usage.megabytes()) for usage in usages})
    return table


def make_cluster(lab: Lab, end_ms: int, scale: float, files: Files) -> tuple[Data, Targets]:
    data = Data(end_ms, scale)
    kubernetes(data, files)
    return data, Targets(lab, make_pages(data), SCRAPE_INTERVAL_SECONDS)


def start_without_history(lab: Lab, args: argparse.Namespace, files: Files) -> Run:
    data, targets = make_cluster(lab, round(time.time() * 1000), args.scale, files)
    began = time.time()
    window_ms = choose_window_ms(args.window, int(began * 1000))
    monitors = start_monitors(lab, args, Job(targets, files.groups, window_ms))
    steady_end = began + STEADY_WINDOWS * window_ms / 1000
    end = began + (args.cuts + WINDOWS_BEYOND_CUTS) * window_ms / 1000
    return Run("started empty", monitors, targets, data.variables, began, steady_end, end)


def start_with_history(lab: Lab, args: argparse.Namespace, files: Files) -> Run:
    """Each system's first window begins with the history, and is so long that all cut it early in the second period."""
    data, targets = make_cluster(lab, read_minute_ms(), args.scale, files)
    add_rule_results(data)
    names = args.systems + [name + BEFORE for name in args.systems if args.before and name in LAYOUTS]
    # A window's length is fixed when a system starts, so the time of the load has to be estimated.
    start = time.time() + len(names) * (START_SECONDS + LOAD_SECONDS_PER_SCALE * args.scale) + WARM_SECONDS
    steady_end = start + PERIOD_SECONDS
    first_ms = (data.end - HISTORY_MS) // SAMPLE_INTERVAL_MS_MAX * SAMPLE_INTERVAL_MS_MAX
    seconds_until_cut = steady_end + CUT_MARGIN_SECONDS - first_ms / 1000
    monitors = []
    for name in names:
        windows = PROMETHEUS_CUT_WINDOWS if name == "prometheus" else NORN_CUT_WINDOWS
        monitors.append(start_empty(lab, name, args, choose_window_ms(math.ceil(seconds_until_cut / windows), first_ms)))
    write_histories(monitors, data, data.end - first_ms)
    for system in monitors:
        start_monitoring(system, args.peers, targets, files.groups)
    return Run("with an hour of history", monitors, targets, data.variables, start, steady_end, steady_end + PERIOD_SECONDS)


def count_whole_intervals(seconds: float) -> int:
    # Differences of times on the clock have rounding errors.
    return int(round(seconds, 3) // SCRAPE_INTERVAL_SECONDS)


def measure(run: Run, args: argparse.Namespace, files: Files) -> bool:
    monitors = run.monitors
    targets = run.targets
    end = run.end
    viewers = open_dashboards(monitors, suites.panels(files, run.variables), args.refresh, end)
    # Only whole intervals count, so that every system has the same number of scrapes and evaluations.
    start = end - count_whole_intervals(end - max(run.start_min, time.time() + WARM_SECONDS)) * SCRAPE_INTERVAL_SECONDS
    steady_end = start + count_whole_intervals(run.steady_end - start) * SCRAPE_INTERVAL_SECONDS
    if steady_end <= start:
        sys.exit("the systems took too long to start: choose fewer --systems, or with --empty a longer --window")
    print(f"The whole job, {run.title}: {end - start:.0f} s are measured, {steady_end - start:.0f} s of them before the cut.")
    time.sleep(start - time.time())
    if early := [system.name for system in monitors if count_blocks(system)]:
        sys.exit(f"a block was cut before the measured time in: {', '.join(early)}")
    missed_before = {system.name: count_missed_evaluations(system) for system in monitors}
    peer = "prometheus" if "prometheus" in args.systems else "victoria"
    table = report_usage(watch_periods(viewers, start, end), run, start, steady_end, peer)
    missed = {system.name: count_missed_evaluations(system) - missed_before[system.name] for system in monitors}
    for viewer in viewers:
        viewer.join()
    skipped = {viewer.system.name: viewer.skipped for viewer in viewers}
    table.notes("missed evaluations of groups", missed)
    table.notes("skipped refreshes", skipped)
    # A large scrape that began just before the end may take until its timeout.
    has_samples = report_scrapes(table, monitors, targets, start, end - SCRAPE_INTERVAL_SECONDS)
    has_worked = report_work(table, viewers, files, start, end - RULE_DELAY_SECONDS)
    is_within_limits = report_memory(monitors)
    return has_samples and has_worked and is_within_limits and not any(missed.values()) and not any(skipped.values())


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("manifests", help="that directory of kube-prometheus")
    add_system_flags(parser, ["prometheus", "victoria", "cluster"])
    parser.add_argument("--scale", type=float, default=5, help="multiplies 20 nodes and their 30,000 series")
    parser.add_argument("--empty", action="store_true", help="start without history")
    parser.add_argument("--window", type=int, help=f"with --empty, the seconds that a block covers; {WINDOW_SECONDS}")
    parser.add_argument("--dashboards", nargs="+", default=DASHBOARDS, help=f"by default {' '.join(DASHBOARDS)}")
    parser.add_argument("--refresh", type=int, default=30, help="seconds between two refreshes of a dashboard")
    parser.add_argument("--cuts", type=int, default=1, help="with --empty, the windows that become blocks during the run")
    args = parser.parse_args()
    if not args.empty and (args.window is not None or args.cuts != 1):
        parser.error("--window and --cuts need --empty")
    if args.window is None:
        args.window = WINDOW_SECONDS
    if args.cuts < 1:
        parser.error("--cuts must be at least 1")
    if (args.cuts + WINDOWS_BEYOND_CUTS) * args.window * 1000 > CHURN_AHEAD:
        parser.error(f"pods are replaced for {CHURN_AHEAD // 1000} seconds: choose fewer --cuts or a shorter --window")
    if args.window < WINDOW_SECONDS_MIN:
        parser.error(f"--window must be at least {WINDOW_SECONDS_MIN}, so that every rule runs")
    files = Files([args.manifests])
    if missing := set(args.dashboards) - {panel.dashboard for panel in files.panels}:
        parser.error(f"{args.manifests} lacks the dashboards {', '.join(sorted(missing))}")
    files.panels = [panel for panel in files.panels if panel.dashboard in args.dashboards]
    with Lab(args.port) as lab:
        run = (start_without_history if args.empty else start_with_history)(lab, args, files)
        if not measure(run, args, files):
            sys.exit("a system did not do the whole job, so its figures are not comparable")


if __name__ == "__main__":
    main()
