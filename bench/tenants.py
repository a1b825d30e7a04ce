#!/usr/bin/env python3
"""What tenants cost: the same writes and queries by turns to `norn standalone` without an access file, with 10 tenants, and with 1,000.

The tenant owns the load's values of `cluster`, and queries without a file have that matcher in their text, so all do the same work.
A fourth process has to add its label to every series. Each tenant has a token and a grant. Figures are processor seconds.
"""

import argparse
import hashlib
import http.client
import json
import subprocess
import tempfile
import time
import urllib.parse
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from cluster_beside import at, wait_ready
from processes import cpu_seconds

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


@dataclass
class System:
    address: str
    pid: int
    headers: dict[str, str]
    seconds: dict[str, float] = field(default_factory=dict)

    def add(self, work: str, since: float) -> None:
        self.seconds[work] = self.seconds.get(work, 0) + cpu_seconds(self.pid) - since


def access_file(tenants: int, label: str) -> str:
    names = [*(f"team-{number}" for number in range(1, tenants)), TENANT]
    grants = [
        {"token_sha256": hashlib.sha256(name.encode()).hexdigest(), "name": name, "tenants": [name], "may": ["read", "write"]}
        for name in names
    ]
    owners = {name: {"values": VALUES if name == TENANT else [name]} for name in names}
    return json.dumps({"label": label, "tenants": owners, "grants": grants})


def start(norn: str, address: str, tenants: int, label: str, cleanup: ExitStack) -> System:
    home = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    (home / "access.yml").write_text(access_file(tenants, label))
    (home / "norn.yml").write_text("norn: {access_file: access.yml}" if tenants else "global: {}")
    command = [norn, "standalone", f"--config.file={home}/norn.yml", f"--data.dir={home}/data", f"--web.listen-address={address}"]
    log = cleanup.enter_context((home / "log").open("w"))
    process = cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    cleanup.callback(process.terminate)
    wait_ready(f"{address}/-/ready", home / "log")
    return System(address, process.pid, {"Authorization": f"Bearer {TENANT}"} if tenants else {})


def write(system: System, args: argparse.Namespace, begin: int) -> None:
    headers = [f"--header={name}: {value}" for name, value in system.headers.items()]
    load = [f"--series={args.series}", f"--duration={TURN_MINUTES}m", f"--start={begin}"]
    since = cpu_seconds(system.pid)
    sent = json.loads(
        subprocess.check_output([args.promload, "ingest", f"--url=http://{system.address}/api/v1/write", *headers, *load])
    )
    system.add("writes", since)
    if sent["first_error"]:
        raise SystemExit(f"a write failed: {sent['first_error']}")


def ask(system: System, name: str, end: int) -> bytes:
    text, count = QUERIES[name]
    query = text.replace("@", "" if system.headers else ',cluster=~"' + "|".join(VALUES) + '"')
    path = f"/api/v1/query?{urllib.parse.urlencode({'query': query, 'time': end})}"
    connection = http.client.HTTPConnection(system.address)
    since = cpu_seconds(system.pid)
    answer = b""
    for _ in range(count):
        connection.request("GET", path, headers=system.headers)
        answer = connection.getresponse().read()
    system.add(name, since)
    connection.close()
    return answer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--promload", default="target/dist/promload")
    parser.add_argument("--series", type=int, default=50_000)
    parser.add_argument("--minutes", type=int, default=40)
    args = parser.parse_args()
    end = int(time.time()) - 60
    with ExitStack() as cleanup:
        systems = {name: start(args.norn, at(index), *SYSTEMS[name], cleanup) for index, name in enumerate(SYSTEMS)}
        for begin in range(end - args.minutes * 60, end, TURN_MINUTES * 60):
            for system in systems.values():
                write(system, args, begin)
        for name in list(QUERIES) * QUERY_ROUNDS:
            answers = {ask(system, name, end) for system in systems.values()}
            if len(answers) > 1 or b'"success"' not in answers.pop():
                raise SystemExit(f"{name}: the answers differ or failed")
    for name, system in systems.items():
        ratios = {work: round(seconds / systems["no file"].seconds[work], 3) for work, seconds in system.seconds.items()}
        print(json.dumps({"system": name, "seconds": system.seconds, "ratio": ratios}))


if __name__ == "__main__":
    main()
