"""A cluster of real processes on loopback, of any size, for benchmarks."""

import http.client
import json
import os
import re
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from processes import cpu_seconds

PORTS_EACH = 3
ZONES = 3
WAIT_SECONDS_MAX = 300


class LocalCluster:
    """Processes are named by their role and number, such as ingester-0."""

    def __init__(self, norn: str, home: Path, port: int, founders: int, settings: dict[str, dict[str, Any]]) -> None:
        self.norn, self.home, self.port, self.founders, self.settings = norn, home, port, founders, settings
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.numbers = {f"ingester-{number}": number for number in range(founders)}
        self.connections: dict[str, http.client.HTTPConnection] = {}

    def address(self, name: str, offset: int = 1) -> str:
        """Returns the HTTP address of a process; with an offset of 0, that of gRPC."""
        return f"127.0.0.1:{self.port + PORTS_EACH * self.numbers.setdefault(name, len(self.numbers)) + offset}"

    def config(self, name: str) -> Path:
        founders = [{"name": first, "address": self.address(first, 0)} for first in list(self.numbers)[: self.founders]]
        listen = {f"{kind}_listen_address": self.address(name, offset) for offset, kind in enumerate(("grpc", "http", "otlp"))}
        section = {
            "cluster": {"ingesters": founders, **self.settings.get("cluster", {})},
            "node": {"name": name, "zone": f"zone-{int(name.split('-')[1]) % ZONES}", **listen},
            "storage": {"path": str(self.home / name), **self.settings.get("storage", {})},
            "objstore": {"type": "FILESYSTEM", "config": {"directory": str(self.home / "objects")}},
        }
        path = self.home / f"{name}.yml"
        path.write_text(json.dumps({"norn": section}))
        return path

    def start(self, name: str, *flags: str) -> None:
        command = [self.norn, name.split("-")[0], f"--config.file={self.config(name)}", *flags]
        with (self.home / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(command, env=self.environment(name), stdout=log, stderr=log)

    def environment(self, name: str) -> dict[str, str]:
        """Returns the environment variables with which a process starts."""
        return dict(os.environ)

    def boot(self, *querier_flags: str) -> None:
        for number in range(self.founders):
            self.start(f"ingester-{number}")
        self.start("querier-0", *querier_flags)
        self.wait("settled shards", self.is_settled)

    def stop(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.processes, self.connections = {}, {}

    def ingesters(self) -> list[str]:
        return [name for name in self.processes if name.startswith("ingester")]

    def get(self, name: str, path: str) -> str:
        connection = self.connections.pop(name, None) or http.client.HTTPConnection(self.address(name), timeout=120)
        connection.request("GET", path)
        answer = connection.getresponse()
        body = answer.read().decode()
        self.connections[name] = connection
        if answer.status != 200:
            raise OSError(f"{name}{path}: {answer.status} {body[:300]}")
        return body

    def ask(self, path: str, **parameters: object) -> Any:
        return json.loads(self.get("querier-0", f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def is_settled(self) -> bool:
        shards = self.ask("status/cluster")["shards"]
        return bool(shards) and all(shard["settled"] for shard in shards)

    def metric(self, name: str, metric: str) -> float:
        return sum(map(float, re.findall(rf"^{metric}(?:{{.*}})? (\S+)$", self.get(name, "/metrics"), re.MULTILINE)))

    def wait(self, what: str, is_done: Callable[[], object], seconds: int = WAIT_SECONDS_MAX) -> None:
        deadline = time.monotonic() + seconds
        last = ""
        while time.monotonic() < deadline:
            try:
                if is_done():
                    return
            except OSError as error:
                last = str(error)
            time.sleep(0.25)
        raise SystemExit(f"no {what} after {seconds} s: {last}\n{(self.home / 'ingester-0.log').read_text()[-2000:]}")

    def cpu(self, *names: str) -> float:
        """Returns the processor seconds of some processes, or of all."""
        return cpu_seconds(*(self.processes[name].pid for name in names or self.processes))

    def status(self, name: str, field: str) -> int:
        """Returns a number of /proc/PID/status; sizes are in kB."""
        lines = Path(f"/proc/{self.processes[name].pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:"))

    def load(self, promload: str, to: str, **flags: object) -> "subprocess.Popen[bytes]":
        words = [f"--{flag.replace('_', '-')}={value}" for flag, value in flags.items()]
        return subprocess.Popen(
            [promload, "ingest", f"--url=http://{self.address(to)}/api/v1/write", *words], stdout=subprocess.PIPE
        )

    def verify(self, promload: str, journal: Path, *flags: str) -> Any:
        command = [promload, "verify", f"--url=http://{self.address('querier-0')}", f"--journal={journal}", *flags]
        return report_of(subprocess.Popen(command, stdout=subprocess.PIPE))


def report_of(promload: "subprocess.Popen[bytes]") -> Any:
    """Waits for the load generator; fails unless all its checks passed."""
    output = promload.communicate()[0].decode()
    if promload.returncode != 0:
        raise SystemExit(f"promload failed: {output[:3000]}")
    return json.loads(output)


@contextmanager
def local_cluster(norn: str, port: int, founders: int, **settings: dict[str, Any]) -> Iterator[LocalCluster]:
    """Yields a cluster without processes; `cluster` and `storage` add keys to those sections."""
    with tempfile.TemporaryDirectory() as home:
        cluster = LocalCluster(norn, Path(home), port, founders, settings)
        try:
            yield cluster
        finally:
            cluster.stop()
