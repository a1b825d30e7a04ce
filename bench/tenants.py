#!/usr/bin/env python3
"""What tenants cost: the same writes and queries by turns to `norn standalone` without an access file, with 10 tenants, and with 1,000.

The tenant owns the load's values of `cluster`, and queries without a file have that matcher in their text, so all do the same work.
A fourth process has to add its label to every series. Each tenant has a token and a grant. Figures are processor time,
as a multiple of that without a file.
"""

import hashlib
import json
from collections import defaultdict
from functools import partial

from harness import client
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.promload import Promload, replay_start
from harness.systems import System, standalone

TURN_MINUTES = 5
QUERY_ROUNDS = 20
TENANT = "measured"
VALUES = ["prod-0", "prod-1", "prod-2"]
# Each with how often it is asked in a turn; `@` stands for the matcher.
QUERIES = {
    "empty result": ('up{job="none"@}', 200),
    "sum of rates": ('sum by (job) (rate(http_requests_total{job!=""@}[5m]))', 5),
}
SYSTEMS = {"no file": (0, ""), "10 tenants": (10, "cluster"), "1,000 tenants": (1000, "cluster"), "10, label added": (10, "team")}


def access_file(tenants: int, label: str) -> object:
    names = [*(f"team-{number}" for number in range(1, tenants)), TENANT]
    grants = [
        {"token_sha256": hashlib.sha256(name.encode()).hexdigest(), "name": name, "tenants": [name], "may": ["read", "write"]}
        for name in names
    ]
    owners = {name: {"values": VALUES if name == TENANT else [name]} for name in names}
    return {"label": label, "tenants": owners, "grants": grants}


def start(lab: Lab, norn: str, name: str) -> System:
    tenants, label = SYSTEMS[name]
    if not tenants:
        return standalone(lab, norn, name=name)
    access = lab.home / f"{name}.json"
    access.write_text(json.dumps(access_file(tenants, label)))
    system = standalone(lab, norn, name=name, config={"norn": {"access_file": str(access)}})
    system.headers = {"Authorization": f"Bearer {TENANT}"}
    return system


def ask(system: System, name: str, end: int, answers: set[bytes]) -> None:
    text, count = QUERIES[name]
    query = text.replace("@", "" if system.headers else ',cluster=~"' + "|".join(VALUES) + '"')
    url = client.api_url(system.url, "query", query=query, time=end)
    answers.update(client.get(url, headers=system.headers) for _ in range(count))


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--series", type=int, default=50_000)
    parser.add_argument("--minutes", type=int, default=40)
    args = parser.parse_args()
    first = replay_start(args.minutes * 60)
    end = first + args.minutes * 60
    seconds: dict[str, dict[str, float]] = {name: defaultdict(float) for name in SYSTEMS}
    with Lab(args.port) as lab:
        systems = [start(lab, args.norn, name) for name in SYSTEMS]
        write = partial(Promload(lab, args.promload).run, "ingest", series=args.series, duration=f"{TURN_MINUTES}m")
        for begin in range(first, end, TURN_MINUTES * 60):
            for system in systems:
                headers = [f"{name}: {value}" for name, value in system.headers.items()]
                seconds[system.name]["writes"] += system.cost(partial(write, url=system.write_urls, header=headers, start=begin))
        for name in list(QUERIES) * QUERY_ROUNDS:
            answers: set[bytes] = set()
            for system in systems:
                seconds[system.name][name] += system.cost(partial(ask, system, name, end, answers))
            if len(answers) > 1:
                raise SystemExit(f"{name}: the answers differ")
    without = seconds.pop("no file")
    print_columns("", seconds, [{work: own[work] / without[work] for work in own} for own in seconds.values()])


if __name__ == "__main__":
    main()
