#!/usr/bin/env python3
"""Runs the commands of docs/getting-started.md in their order, and compares what they print with the page.

usage: PYTHONPATH=bench tests/tour.py NORN

The page uses fixed ports, so this runs in a network namespace of its own. Needs ip, curl and prometheus-node-exporter.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.servers import HUNG_SECONDS, Servers, open_terminal

PAGE = Path(__file__).resolve().parent.parent / "docs/getting-started.md"
PROCESS_ROW = re.compile(r"^\w+ +([\w-]+) +(\d+) .*norn\.log$", re.MULTILINE)


def steps(page: str) -> Iterator[tuple[str, str]]:
    """Yields each command with the output that the page shows."""
    for block in re.findall(r"^```console\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        for step in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, _, shown = step.partition("\n")
            yield command, shown


def shapes(text: str) -> set[str]:
    """Returns the lines without what differs between runs: digests, numbers and the widths of columns."""
    masked = re.sub(r"[0-9a-f]{32}|\d[\d.]*(e-\d+)?", "0", text)
    return {" ".join(line.split()) for line in masked.splitlines()}


def wait_for(shown: str, look: Callable[[], tuple[bool, str]]) -> str:
    deadline = time.monotonic() + HUNG_SECONDS
    while True:
        succeeded, printed = look()
        if succeeded and shapes(shown) <= shapes(printed):
            return printed
        if time.monotonic() > deadline:
            raise SystemExit(f"the page shows:\n{shown}\nthe command printed:\n{printed}")
        time.sleep(0.5)


class Tour:
    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.real_pids: dict[str, str] = {}

    def start_server(self, command: str, shown: str) -> None:
        if "norn" in self.servers.running:
            self.servers.stop("norn", how=signal.SIGINT)
        self.servers.file("norn.log", "")
        server = self.servers.spawn("norn", shlex.split(command))
        pids = dict(PROCESS_ROW.findall(wait_for(shown, lambda: (server.poll() is None, self.servers.log("norn")))))
        self.real_pids = {pid: pids[name] for name, pid in PROCESS_ROW.findall(shown)}

    def step(self, command: str, shown: str) -> None:
        def run() -> tuple[bool, str]:
            ended = subprocess.run(command, shell=True, capture_output=True, text=True, timeout=HUNG_SECONDS, check=False)
            return ended.returncode == 0, ended.stderr + ended.stdout

        print(f"$ {command}", flush=True)
        if command.startswith(("norn standalone", "norn cluster")):
            self.start_server(command, shown)
        elif command.startswith("kill -9 "):
            os.kill(int(self.real_pids[command.split()[-1]]), signal.SIGKILL)
        else:
            wait_for(shown, run)


def main() -> None:
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    page = PAGE.read_text()
    with open_terminal(sys.argv[1]) as servers:
        servers.file("prometheus.yml", page.split("```yaml\n")[1].split("```")[0])
        servers.spawn("exporter", ["prometheus-node-exporter", "--web.listen-address=127.0.0.1:9100"])
        tour = Tour(servers)
        for command, shown in steps(page):
            tour.step(command, shown)
        assert "norn" in servers.running, "the page starts a server"


if __name__ == "__main__":
    main()
