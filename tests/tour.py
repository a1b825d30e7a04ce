#!/usr/bin/env python3
"""Runs the commands of docs/getting-started.md in their order, and compares what they print with the page.

usage: tests/tour.py NORN

The page uses fixed ports, so this runs in a network namespace of its own. Needs ip, curl and prometheus-node-exporter.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

PAGE = Path(__file__).resolve().parent.parent / "docs/getting-started.md"
HUNG_SECONDS = 180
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
    def __init__(self) -> None:
        self.server: subprocess.Popen[bytes] | None = None
        self.real_pids: dict[str, str] = {}

    def stop_server(self) -> None:
        if self.server:
            self.server.send_signal(signal.SIGINT)
            self.server.wait(HUNG_SECONDS)

    def start_server(self, command: str, shown: str) -> None:
        self.stop_server()
        log = Path("server.log")
        with log.open("w") as output:
            server = self.server = subprocess.Popen(shlex.split(command), stdout=output, stderr=output)
        pids = dict(PROCESS_ROW.findall(wait_for(shown, lambda: (server.poll() is None, log.read_text()))))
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


def follow(page: str) -> None:
    Path("prometheus.yml").write_text(page.split("```yaml\n")[1].split("```")[0])
    exporter = subprocess.Popen(["prometheus-node-exporter", "--web.listen-address=127.0.0.1:9100"], stderr=subprocess.DEVNULL)
    tour = Tour()
    try:
        for command, shown in steps(page):
            tour.step(command, shown)
        assert tour.server, "the page starts a server"
    finally:
        exporter.kill()
        tour.stop_server()


def main() -> None:
    if len(sys.argv) == 2:
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv, "--isolated"])
    if sys.argv[2:] != ["--isolated"]:
        raise SystemExit(__doc__)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as home:
        Path(home, "norn").symlink_to(Path(sys.argv[1]).resolve(strict=True))
        os.environ["PATH"] = f"{home}:{os.environ['PATH']}"
        os.chdir(home)
        follow(PAGE.read_text())


if __name__ == "__main__":
    main()
