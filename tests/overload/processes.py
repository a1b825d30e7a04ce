"""A cluster of real processes with default settings, each with a memory limit, on a loopback address of its own.

With NORN_TEST_CGROUP the kernel enforces the limits, as it does for pods. Without it a process is shown its limit as the
machine's memory. Either way, one that ends or whose anonymous memory passes its limit is a failure.
"""

import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness import client
from harness.memory import read_anonymous_bytes, show_limit
from harness.processes import Lab
from harness.servers import MINIO_PASSWORD, MINIO_USER, Servers, choose_host

INGESTERS = ["ingester-0", "ingester-1", "ingester-2"]
OTHERS = ["querier", "gateway", "compactor", "scraper", "ruler", "alertmanager"]
SHARDS = 3
# The promise: the cluster is well this long after the cause has stopped.
HEALING_SECONDS = 300
WATCH_SECONDS = 0.05
FIRST_PORT = 19000
BUCKET_PORT = 19100
HOOK_PORT = 19102
GLOBAL_PORT = 19103


class BrokenPromise(Exception):
    """What the test has found."""


@dataclass
class Process:
    child: subprocess.Popen[bytes]
    limit_mib: int


class Cluster:
    def __init__(self, norn: Path, directory: Path, limit_mib: int, block_duration: str) -> None:
        self.norn = norn
        self.directory = directory
        self.limit_mib = limit_mib
        self.block_duration = block_duration
        self.host = choose_host()
        self.servers = Servers(Lab(home=directory))
        self.running: dict[str, Process] = {}
        self.peak_percent: dict[str, int] = {}
        self.failures: list[str] = []
        self.groups: set[Path] = set()
        # The page of the one scraped target.
        self.exposed = b""
        self.set_discovered([])
        self.discovery_interval = "2s"
        # Whether the querier also serves the APIs that are off by default.
        self.has_all_routes = False
        self.lock = threading.Lock()
        (directory / "bucket/norn").mkdir(parents=True)
        self.bucket = self.servers.start_minio("bucket", f"{self.host}:{BUCKET_PORT}")
        threading.Thread(target=self.watch, daemon=True).start()

    def address(self, name: str, offset: int) -> str:
        return f"{self.host}:{FIRST_PORT + 3 * (INGESTERS + OTHERS).index(name) + offset}"

    def url(self, name: str) -> str:
        return f"http://{self.address(name, 1)}"

    def set_discovered(self, groups: list[object]) -> None:
        """Replaces the targets of the job `discovered`."""
        (self.directory / "targets.new").write_text(json.dumps(groups))
        (self.directory / "targets.new").replace(self.directory / "targets.json")

    def configure(self, name: str) -> None:
        hook = f"{self.host}:{HOOK_PORT}"
        listeners = {f"{kind}_listen_address": self.address(name, n) for n, kind in enumerate(["grpc", "http", "otlp"])}
        bucket = {"bucket": "norn", "endpoint": f"{self.host}:{BUCKET_PORT}", "insecure": True, "region": "us-east-1"}
        norn = {
            "cluster": {"shards": SHARDS, "ingesters": [{"name": one, "address": self.address(one, 0)} for one in INGESTERS]},
            "node": {"name": name, "zone": name, **listeners},
            "storage": {"path": name, "block_duration": self.block_duration},
            "objstore": {"type": "S3", "config": {**bucket, "access_key": MINIO_USER, "secret_key": MINIO_PASSWORD}},
        }
        if name == "alertmanager":
            norn["alertmanager"] = {"config_file": "routing.yml"}
        if name == "querier" and self.has_all_routes:
            norn["global"] = {"listen_address": f"{self.host}:{GLOBAL_PORT}"}
        job = {"job_name": "leaky", "scrape_interval": "2s", "static_configs": [{"targets": [hook]}]}
        files = {"files": ["targets.json"], "refresh_interval": self.discovery_interval}
        discovered = {"job_name": "discovered", "scrape_interval": "1h", "file_sd_configs": [files]}
        config = {"norn": norn, "rule_files": ["rules.yml"], "scrape_configs": [job, discovered]}
        (self.directory / f"{name}.yml").write_text(json.dumps(config))

    def limit_command(self, name: str, limit_mib: int) -> list[str]:
        """Returns the start of a command that runs the rest of it with a memory limit."""
        if parent := os.environ.get("NORN_TEST_CGROUP"):
            group = Path(parent) / f"overload-{os.getpid()}-{name}-{limit_mib}"
            group.mkdir(exist_ok=True)
            self.groups.add(group)
            limit = group / ("memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes")
            limit.write_text(str(limit_mib << 20))
            return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(group)]
        return show_limit(self.directory / f"{name}.meminfo", limit_mib << 20)

    def start(self, name: str) -> None:
        self.configure(name)
        command = [*self.limit_command(name, self.limit_mib), str(self.norn), name.split("-")[0], f"--config.file={name}.yml"]
        if name == "querier" and self.has_all_routes:
            command += [
                "--web.enable-admin-api",
                "--web.enable-ruler-api",
                "--web.enable-lifecycle",
                "--enable-feature=query-cost",
            ]
        with self.lock:
            self.running[name] = Process(self.servers.spawn(name, command), self.limit_mib)

    def start_all(self) -> None:
        self.until("the bucket", lambda: client.get(f"http://{self.host}:{BUCKET_PORT}/minio/health/cluster") is not None)
        for name in INGESTERS + OTHERS:
            self.start(name)
        self.await_ready(INGESTERS + OTHERS)
        for name in self.running:
            if (seen := client.metric(self.url(name), "norn_memory_max_bytes")) != self.limit_mib << 20:
                raise BrokenPromise(f"{name} takes {seen} bytes for its limit")

    def await_ready(self, names: list[str]) -> None:
        self.until(f"{names} to be ready", lambda: all(client.get(f"{self.url(name)}/-/ready", timeout=5) for name in names))

    def has_published(self, time_ms: int) -> bool:
        """Returns whether the blocks of every shard reach a time."""
        blocks = client.ask(self.url("querier"), "status/blocks")["blocks"]
        return len({block["shard"] for block in blocks if block["maxTime"] >= time_ms}) == SHARDS

    def kill(self, name: str) -> None:
        with self.lock:
            process = self.running.pop(name, None)
        if process:
            self.servers.stop(name)

    def pause_bucket(self) -> None:
        self.bucket.send_signal(signal.SIGSTOP)

    def resume_bucket(self) -> None:
        self.bucket.send_signal(signal.SIGCONT)

    def close(self) -> None:
        for name in list(self.running):
            self.kill(name)
        self.servers.lab.close()
        for group in self.groups:
            group.rmdir()

    def watch(self) -> None:
        while self.bucket.returncode is None:
            time.sleep(WATCH_SECONDS)
            with self.lock:
                for name, process in list(self.running.items()):
                    self.inspect(name, process)

    def inspect(self, name: str, process: Process) -> None:
        if process.child.poll() is not None:
            self.failures.append(f"{name} ended with status {process.child.returncode}, at a limit of {process.limit_mib} MiB")
            del self.running[name]
            return
        percent = 100 * read_anonymous_bytes(process.child.pid) // (process.limit_mib << 20)
        self.peak_percent[name] = max(self.peak_percent.get(name, 0), percent)
        if percent > 100:
            self.failures.append(f"{name} took {percent} % of its {process.limit_mib} MiB")

    def check(self) -> None:
        if self.failures:
            raise BrokenPromise(self.failures[0])

    def until(self, what: str, holds: Callable[[], bool], deadline: float | None = None) -> None:
        """Waits for a condition. A request that fails counts as a no."""
        deadline = deadline or time.monotonic() + HEALING_SECONDS
        reason = "it does not hold"
        while time.monotonic() < deadline:
            self.check()
            try:
                if holds():
                    return
            except OSError as error:
                reason = str(error)
            time.sleep(0.25)
        raise BrokenPromise(f"waited in vain for {what}: {reason}")
