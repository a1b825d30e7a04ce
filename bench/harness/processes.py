"""The directory, the ports and the processes of a measurement or a test. Only processes that were started here are ever stopped."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from .memory import MemoryWatch, show_limit

FIRST_PORT = 19000
PORTS_MAX = 1000
WAIT_SECONDS_MAX = 900
STOP_SECONDS_MAX = 120
POLL_SECONDS = 0.1
SETTLED_CORES_PER_PROCESS = 0.03
TERMINATED = "terminated"


class Lab(ExitStack):
    """When its `with` ends, all processes are killed, and the directory is removed unless it was given."""

    def __init__(self, port: int = FIRST_PORT, home: Path | None = None, poll_seconds: float = POLL_SECONDS) -> None:
        super().__init__()
        self.poll_seconds = poll_seconds
        self.home = home.resolve() if home else Path(self.enter_context(tempfile.TemporaryDirectory(prefix="norn-bench-")))
        self.candidates = range(port, port + PORTS_MAX)
        self.reserved: set[int] = set()
        self.ports_lock = threading.Lock()
        # By default, SIGTERM would end Python without stopping the servers.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(TERMINATED))

    def ports(self, count: int) -> int:
        """Returns the first of several consecutive free ports."""
        with self.ports_lock:
            for first in self.candidates:
                if all(port not in self.reserved and is_free(port) for port in range(first, first + count)):
                    self.candidates = range(first + count, self.candidates.stop)
                    return first
        sys.exit("no free ports: choose another --port")

    def address(self) -> str:
        return f"127.0.0.1:{self.ports(1)}"


def is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


class Processes:
    """Named processes with a directory for their files and logs. A method that takes names means all if it gets none."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.name = name
        self.home = lab.home / name
        self.home.mkdir(parents=True, exist_ok=True)
        self.commands: dict[str, list[str]] = {}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.variables = dict(os.environ)
        self.working_directory: Path | None = None
        self.wait_seconds_max = WAIT_SECONDS_MAX
        # Bytes by role, which is the part of a process's name before its number.
        self.memory_limits: Mapping[str, int] = {}
        self.memory_watches: list[MemoryWatch] = []
        lab.callback(self.stop)

    def file(self, name: str, content: object) -> Path:
        """Writes text, or anything else as JSON, which is YAML too."""
        (self.home / name).write_text(content if isinstance(content, str) else json.dumps(content))
        return self.home / name

    def log(self, name: str) -> str:
        return (self.home / f"{name}.log").read_text(errors="replace")

    def spawn(
        self, name: str, command: Sequence[object], environment: Mapping[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        self.commands[name] = list(map(str, command))
        variables = {**self.variables, **(environment or {})}
        role = name.split("-")[0]
        limit = self.memory_limits.get(role)
        prefix = show_limit(self.home / f"{name}.meminfo", limit) if limit else []
        with (self.home / f"{name}.log").open("a") as log:
            self.running[name] = subprocess.Popen(
                prefix + self.commands[name], cwd=self.working_directory, env=variables, stdout=log, stderr=log
            )
        if limit:
            self.memory_watches.append(MemoryWatch(role, self.running[name].pid, limit))
            self.memory_watches[-1].start()
        return self.running[name]

    def list_peak_percents(self) -> dict[str, float]:
        """Returns, for each role with a memory limit, the highest share of it that a process has used."""
        peaks: dict[str, float] = {}
        for watch in self.memory_watches:
            peaks[watch.name] = max(peaks.get(watch.name, 0), watch.peak_percent)
        return peaks

    def stop(self, *names: str, how: signal.Signals = signal.SIGKILL) -> None:
        processes = [self.running.pop(name) for name in names or list(self.running)]
        for process in processes:
            process.send_signal(how)
        try:
            for process in processes:
                process.wait(STOP_SECONDS_MAX)
        finally:
            for process in processes:
                process.kill()

    def check_running(self) -> None:
        for name, process in self.running.items():
            if process.poll() is not None:
                sys.exit(f"{self.name}: {name} exited with {process.returncode}:\n{self.log(name)[-2000:]}")

    def wait(self, what: str, is_done: Callable[[], object]) -> None:
        """Waits for a condition, which does not hold while it raises an OSError. Fails as soon as a process exits."""
        deadline = time.monotonic() + self.wait_seconds_max
        last_error = ""
        while time.monotonic() < deadline:
            self.check_running()
            try:
                if is_done():
                    return
            except OSError as error:
                last_error = str(error)
            time.sleep(self.lab.poll_seconds)
        sys.exit(f"{self.name}: waited {self.wait_seconds_max} s for {what}. {last_error}")

    def pids(self, *names: str) -> list[int]:
        return [self.running[name].pid for name in names or self.running]

    def cpu(self, *names: str) -> float:
        """Returns processor seconds, by the clock of clock_getcpuclockid(3). The ticks of /proc are too coarse for a query."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids(*names))

    def status(self, field: str, *names: str) -> int:
        """Returns the sum of a field of /proc/PID/status."""
        texts = "".join(Path(f"/proc/{pid}/status").read_text() for pid in self.pids(*names))
        return sum(map(int, re.findall(rf"^{field}:\s+(\d+)", texts, re.MULTILINE)))

    def megabytes(self, field: str, *names: str) -> float:
        return self.status(field, *names) / 1024

    def forget_peak(self) -> None:
        """Resets VmHWM to the present resident memory."""
        for pid in self.pids():
            Path(f"/proc/{pid}/clear_refs").write_text("5")

    def cost(self, work: Callable[[], object], idle_cores: float = 0) -> float:
        """Returns the processor seconds of some work, less what the processes would have used without it."""
        began = time.monotonic()
        before = self.cpu()
        work()
        return self.cpu() - before - idle_cores * (time.monotonic() - began)

    def idle_cores(self, seconds: float = 3) -> float:
        return self.cost(lambda: time.sleep(seconds)) / seconds

    def settle(self) -> None:
        """Waits until the processes are nearly idle, as after blocks were written and merged."""
        self.wait("idle processes", lambda: self.idle_cores() < SETTLED_CORES_PER_PROCESS * len(self.pids()))
