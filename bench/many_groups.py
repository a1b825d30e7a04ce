#!/usr/bin/env python3
"""Measures what many small rule groups cost: evaluating them without samples beside Prometheus, and uploading them."""

import argparse
import json
import time
from typing import Any

from harness import client
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab, Processes
from harness.systems import NO_SCRAPES, System, prometheus, standalone
from harness.usage import watch
from workload.objectives import make_groups

INTERVAL_SECONDS = 60


def count_evaluations(system: System) -> int:
    return int(system.metric("server", "prometheus_rule_evaluations_total"))


def measure_evaluations(lab: Lab, options: argparse.Namespace, groups: list[Any]) -> None:
    config = {**NO_SCRAPES, "rule_files": [str(Processes(lab, "rules").file("rules.yml", {"groups": groups}))]}
    systems = [prometheus(lab, options.peers, config=config), standalone(lab, options.norn, config=config)]
    # The first interval has the loading of the groups.
    watch(systems, time.time() + INTERVAL_SECONDS)
    counts = [count_evaluations(system) for system in systems]
    usages = watch(systems, time.time() + 2 * INTERVAL_SECONDS)
    print_head(f"{len(groups)} groups", "evaluations", "millicores", "ratio", "memory, MB")
    for usage, before in zip(usages, counts):
        ratio = usage.millicores() / usages[0].millicores()
        print_row(
            usage.system.name, count_evaluations(usage.system) - before, usage.millicores(), ratio, usage.median_megabytes()
        )
        usage.system.stop()


def measure_uploads(lab: Lab, norn: str, groups: list[Any]) -> float:
    """Returns the processor seconds until the groups are uploaded one by one, and loaded."""
    system = standalone(lab, norn, "--web.enable-ruler-api", name=f"uploads-{len(groups)}")

    def upload(group: Any) -> bytes:
        # Evaluations are measured by themselves.
        return client.get(f"{system.url}/prometheus/config/v1/rules/slo", json.dumps(group | {"interval": "24h"}).encode())

    system.wait("the first upload", lambda: upload(groups[0]))
    before = system.cpu()
    for group in groups[1:]:
        upload(group)
    system.wait("the last group", lambda: system.ask("rules", **{"rule_group[]": groups[-1]["name"]})["groups"])
    seconds = system.cpu() - before
    system.stop()
    return seconds


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("--objectives", type=int, default=400, help="each has three groups")
    options = parser.parse_args()
    groups = [group for number in range(options.objectives) for group in make_groups(number, "platform")]
    with Lab(options.port) as lab:
        measure_evaluations(lab, options, groups)
        print_head("uploaded groups", "processor seconds")
        for count in len(groups) // 10, len(groups):
            print_row(count, measure_uploads(lab, options.norn, groups[:count]))


main()
