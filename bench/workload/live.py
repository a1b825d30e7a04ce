"""What rules cost when Prometheus and Norn evaluate them themselves and write the results, idle time included.

The data set is continued by some minutes, and each group's `query_offset` moves the evaluations back to that time.
"""

import os
import signal
import sys
import time
from collections.abc import Sequence

from harness.systems import System

from .files import Files
from .load import RULE_INTERVAL_SECONDS
from .measure import Table, idle_cores
from .samples import MINUTE
from .store import Store, prometheus_config

# Every group has run once by then, unless its interval is longer than the usual one.
WARM_SECONDS = RULE_INTERVAL_SECONDS + 10
# The longest interval of kube-prometheus's groups.
MEASURED_SECONDS = 180
IDLE_SECONDS = 5
CONTINUED_MS = 6 * MINUTE


def live(store: Store, files: Files, all_systems: Sequence[System]) -> bool:
    """Prints the cost of a round; returns whether all rules ran and wrote results. The systems run at the same time."""
    systems = [system for system in all_systems if not system.name.startswith("victoria")]
    data = store.data()
    for _, request in data.hours(data.end, data.end + CONTINUED_MS):
        for system in systems:
            system.write(request)
    for system in systems:
        system.settle()
    idle = idle_cores(systems, IDLE_SECONDS)
    groups = [group | {"query_offset": f"{int(time.time()) - store.end}s"} for group in files.groups]
    for system in systems:
        rule_files = [str(system.file("rules.yml", {"groups": groups}))]
        system.file("prometheus.yml", prometheus_config(system.name) | {"rule_files": rule_files})
        for pid in system.pids():
            os.kill(pid, signal.SIGHUP)
    time.sleep(WARM_SECONDS)
    before = {system.name: system.cpu() for system in systems}
    time.sleep(MEASURED_SECONDS)
    rounds = MEASURED_SECONDS / RULE_INTERVAL_SECONDS
    round_ms = {system.name: (system.cpu() - before[system.name]) / rounds * 1000 for system in systems}
    table = Table("live rules", systems, "prometheus")
    table.figures("**a round of 30 s, processor ms**", round_ms)
    table.notes("of which idle", {name: cores * RULE_INTERVAL_SECONDS * 1000 for name, cores in idle.items()})
    table.notes("resident memory, MB", {system.name: system.megabytes("VmRSS") for system in systems})
    healthy, written = {}, {}
    for system in systems:
        rules = [rule for group in system.ask("rules")["groups"] for rule in group["rules"]]
        healthy[system.name] = sum(rule["health"] == "ok" for rule in rules)
        for rule in rules:
            if rule["health"] != "ok":
                print(f"{system.name}: {rule['name']} is {rule['health']}: {rule.get('lastError', '')}", file=sys.stderr)
        counts = (f"sum(count_over_time({name}[{MEASURED_SECONDS}s]))" for name in recorded_names(files))
        written[system.name] = round(sum(system.number(count, time=store.end + 10 + MEASURED_SECONDS) for count in counts))
    table.notes(f"healthy rules, of {len(files.rules())}", healthy)
    table.notes("samples recorded in three minutes", written)
    return all(count == len(files.rules()) for count in healthy.values()) and all(written.values())


def recorded_names(files: Files) -> set[str]:
    return {rule["record"] for rule in files.rules() if "record" in rule}
