#!/usr/bin/env python3
"""Gives the recording rules of SLOs, in the form that Sloth generates, 30 days of history.

`norn backfill` runs on a standalone and on a cluster, and vmalert's replay on VictoriaMetrics. The exit status is 1 if their results differ.
"""

import argparse
import itertools
import json
import math
import random
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

from harness import client, systems
from harness.cluster import LocalCluster
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.systems import System
from prometheus_blocks import CHUNK_SAMPLES, DAY_MS, MINUTE_MS, Chunk, body_of, chunk_of, labels_of, write_blocks

WINDOWS = ["5m", "30m", "1h", "2h", "6h", "1d", "3d"]
RATIO = "slo:sli_error:ratio_rate"
# The most requests in a minute, by status code.
REQUESTS_MAX = {"200": 6000, "500": 4}
CURVES = 8
# The first curve of each code is reset this often.
RESTART_MINUTES = 7 * 24 * 60
RETENTION = "90d"
SAMPLING_SECONDS = 0.05
# The systems evaluate at other seconds of the minute, and VictoriaMetrics does not extrapolate rates.
TOLERANCE = 0.02

Rule = Mapping[str, object]


@dataclass
class Workload:
    start_ms: int
    end_ms: int
    times: range
    curves: Mapping[tuple[str, int], list[int]]
    # The labels of each counter, and the key of its curve.
    series: list[tuple[dict[str, str], tuple[str, int]]]
    # For each SLO, its rules in stages of which each reads only earlier ones.
    stages: list[list[list[Rule]]]


def make_stages(service: str) -> list[list[Rule]]:
    labels = {"sloth_id": f"{service}-availability", "sloth_service": service, "sloth_slo": "availability"}
    own = "{" + ",".join(f'{name}="{value}"' for name, value in labels.items()) + "}"
    per_budget = f"/ on({','.join(labels)}) group_left slo:error_budget:ratio{own}"

    def make_rule(record: str, expr: str, **more: str) -> Rule:
        return {"record": record, "expr": expr, "labels": labels | more}

    def make_ratio(window: str) -> Rule:
        errors = f'sum(rate(requests_total{{job="{service}",code=~"5.."}}[{window}]))'
        return make_rule(
            RATIO + window, f'{errors} / sum(rate(requests_total{{job="{service}"}}[{window}]))', sloth_window=window
        )

    constants = {"slo:objective:ratio": 0.999, "slo:error_budget:ratio": 0.001, "slo:time_period:days": 30, "sloth_slo_info": 1}
    month = f"sum_over_time({RATIO}5m{own}[30d]) / ignoring(sloth_window) count_over_time({RATIO}5m{own}[30d])"
    return [
        [*map(make_ratio, WINDOWS), *(make_rule(name, f"vector({value})") for name, value in constants.items())],
        [
            make_rule(f"{RATIO}30d", month, sloth_window="30d"),
            make_rule("slo:current_burn_rate:ratio", f"{RATIO}5m{own} {per_budget}"),
        ],
        [make_rule("slo:period_burn_rate:ratio", f"{RATIO}30d{own} {per_budget}")],
        [make_rule("slo:period_error_budget_remaining:ratio", f"1 - slo:period_burn_rate:ratio{own}")],
    ]


def make_workload(args: argparse.Namespace) -> Workload:
    end_ms = (int(time.time()) * 1000 // DAY_MS - 1) * DAY_MS
    start_ms = end_ms - args.days * DAY_MS
    times = range(start_ms + 7000, end_ms, MINUTE_MS)
    draw = random.Random(1)
    curves = {
        (code, number): list(itertools.accumulate(draw.randint(0, most) for _ in times))
        for code, most in REQUESTS_MAX.items()
        for number in range(CURVES)
    }
    for code in REQUESTS_MAX:
        values = curves[code, 0]
        curves[code, 0] = [value - values[at - at % RESTART_MINUTES] for at, value in enumerate(values)]
    services = [f"service-{number}" for number in range(args.slos)]
    series = [
        ({"job": service, "pod": f"pod-{pod}", "code": code}, (code, draw.randrange(CURVES)))
        for service, pod, code in itertools.product(services, range(args.pods), REQUESTS_MAX)
    ]
    return Workload(start_ms, end_ms, times, curves, series, [make_stages(service) for service in services])


def encode_chunks(times: range, values: Sequence[int]) -> list[Chunk]:
    starts = range(0, len(times), CHUNK_SAMPLES)
    return [chunk_of(times[at], times.step, CHUNK_SAMPLES, values[at], body_of(values[at : at + CHUNK_SAMPLES])) for at in starts]


def make_rule_file(groups: Sequence[Sequence[Rule]]) -> object:
    return {"groups": [{"name": f"slo-{number}", "interval": "1m", "rules": rules} for number, rules in enumerate(groups)]}


def format_time(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def run_command(system: System, command: Sequence[object]) -> float:
    """Runs a command to its end; returns its peak memory in MB. The kernel's figure for a child would include this script's."""
    system.spawn("command", command)
    peak_megabytes = 0.0
    while system.running["command"].poll() is None:
        peak_megabytes = max(peak_megabytes, system.megabytes("VmHWM", "command"))
        time.sleep(SAMPLING_SECONDS)
    if system.running.pop("command").returncode:
        sys.exit(f"{system.name}: {command[0]} failed:\n{system.log('command')[-2000:]}")
    return peak_megabytes


def measure(system: System, backfill: Callable[[], float]) -> dict[str, float]:
    system.settle()
    idle_cores = system.idle_cores()
    system.forget_peak()
    children_before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    began = time.monotonic()
    before = system.cpu()
    command_megabytes = backfill()
    seconds = time.monotonic() - began
    server_seconds = system.cpu() - before - idle_cores * seconds
    command_seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - children_before
    merge_seconds = max(0.0, system.cost(system.settle, idle_cores))
    return {
        "processor seconds": command_seconds + server_seconds + merge_seconds,
        "of the command": command_seconds,
        "of the servers meanwhile": server_seconds,
        "of merges afterwards": merge_seconds,
        "seconds on the clock": seconds,
        "peak memory of the command, MB": command_megabytes,
        "peak memory of the servers, MB": system.megabytes("VmHWM"),
    }


def prepare_victoria(lab: Lab, peers: str, workload: Workload) -> tuple[System, Callable[[], float]]:
    # Its cache of results assumes that old samples do not change.
    system = systems.victoria(lab, peers, "-search.disableCache")
    columns = {key: f'"values":{values},"timestamps":{list(workload.times)}' for key, values in workload.curves.items()}
    for labels, curve in workload.series:
        metric = json.dumps({"__name__": "requests_total"} | labels)
        client.get(f"{system.url}/api/v1/import", f'{{"metric":{metric},{columns[curve]}}}\n'.encode())
    client.get(f"{system.url}/internal/force_flush")
    flags = [f"-datasource.url={system.url}", f"-remoteWrite.url={system.url}", f"-httpListenAddr={lab.address()}"]
    flags += [f"-replay.timeFrom={format_time(workload.start_ms)}", f"-replay.timeTo={format_time(workload.end_ms - 1)}"]
    flags += ["-replay.rulesDelay=0", "-replay.disableProgressBar"]

    def replay_stage(groups: Sequence[Sequence[Rule]]) -> float:
        megabytes = run_command(system, [f"{peers}/vmalert", f"-rule={system.file('rules.yml', make_rule_file(groups))}", *flags])
        client.get(f"{system.url}/internal/force_flush")
        return megabytes

    return system, lambda: max(map(replay_stage, zip(*workload.stages)))


def prepare_norn(lab: Lab, norn: str, name: str, workload: Workload) -> tuple[System, Callable[[], float]]:
    system: System
    if name == "cluster":
        system = cluster = LocalCluster(lab, norn, cluster={"shards": 3}, storage={"retention_time": RETENTION})
        cluster.boot("gateway-0", "compactor-0")
        target = [f"--config.file={cluster.config('querier-0')}"]
    else:
        address = lab.address()
        system = systems.standalone(lab, norn, f"--grpc.listen-address={address}", f"--storage.tsdb.retention.time={RETENTION}")
        target = [f"--cluster.address={address}", f"--data.dir={system.home}/data"]
    subprocess.run([norn, "import", "tsdb", lab.home / "blocks", *target], check=True, stdout=subprocess.DEVNULL)
    rules = system.file("rules.yml", make_rule_file([list(itertools.chain(*stages)) for stages in workload.stages]))
    span = [f"--start={format_time(workload.start_ms)}", f"--end={format_time(workload.end_ms)}"]
    return system, partial(run_command, system, [norn, "backfill", rules, *span, *target])


def read_results(system: System, workload: Workload, function: str) -> list[float]:
    """Returns a function of all samples for each recorded metric, summed over the SLOs."""
    metrics = [rule["record"] for stage in workload.stages[0] for rule in stage]
    return [system.number(f"{function}({metric}[31d])", time=workload.end_ms // 1000) for metric in metrics]


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("--slos", type=int, default=5, help="each has 15 rules")
    parser.add_argument("--pods", type=int, default=20, help="of each SLO's service; each has two counters")
    parser.add_argument("--days", type=int, default=30, choices=range(1, 31), metavar="1..30")
    parser.add_argument("--systems", nargs="+", choices=["standalone", "cluster"], default=["standalone"])
    args = parser.parse_args()
    workload = make_workload(args)
    names = ["victoria", *args.systems]
    columns = []
    results = []
    with Lab(args.port) as lab:
        chunks = {key: encode_chunks(workload.times, values) for key, values in workload.curves.items()}
        series = [(labels_of("requests_total", **labels), chunks[curve]) for labels, curve in workload.series]
        write_blocks(lab.home / "blocks", workload.end_ms, series)
        for name in names:
            if name == "victoria":
                system, backfill = prepare_victoria(lab, args.peers, workload)
            else:
                system, backfill = prepare_norn(lab, args.norn, name, workload)
            columns.append(measure(system, backfill))
            counts = read_results(system, workload, "count_over_time")
            results.append(counts + read_results(system, workload, "avg_over_time"))
            columns[-1]["recorded samples"] = sum(counts)
            columns[-1]["processor time against vmalert's"] = columns[-1]["processor seconds"] / columns[0]["processor seconds"]
            system.stop()
    print_columns(f"{args.slos} SLOs, {len(series)} counters, {args.days} days", names, columns)
    for name, ours in zip(args.systems, results[1:]):
        if not all(our > 0 and math.isclose(our, their, rel_tol=TOLERANCE) for our, their in zip(ours, results[0])):
            sys.exit(f"the counts and means of the recorded metrics differ:\n{name}: {ours}\nvictoria: {results[0]}")


if __name__ == "__main__":
    main()
