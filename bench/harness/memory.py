"""Memory limits for processes. A process sees its limit as the machine's memory, and is watched instead of killed."""

import os
import threading
import time
from pathlib import Path

WATCH_SECONDS = 0.1


def show_limit(file: Path, limit_bytes: int) -> list[str]:
    """Returns the start of a command that runs the rest of it, in the same process, with `file` as /proc/meminfo."""
    file.write_text(f"MemTotal: {limit_bytes >> 10} kB\n")
    script = 'mount --bind "$0" /proc/meminfo && exec "$@"'
    return ["unshare", "--map-root-user", "--mount", "sh", "-c", script, str(file)]


def read_anonymous_bytes(pid: int) -> int:
    """Returns the resident memory without mapped files, which the kernel would reclaim before it kills a container."""
    _, resident, shared = map(int, Path(f"/proc/{pid}/statm").read_text().split()[:3])
    return (resident - shared) * os.sysconf("SC_PAGE_SIZE")


class MemoryWatch(threading.Thread):
    """Notes the highest share of its limit that a process uses, until the process ends."""

    def __init__(self, name: str, pid: int, limit_bytes: int) -> None:
        super().__init__(daemon=True, name=name)
        self.pid = pid
        self.limit_bytes = limit_bytes
        self.peak_percent = 0.0

    def run(self) -> None:
        try:
            while True:
                self.peak_percent = max(self.peak_percent, 100 * read_anonymous_bytes(self.pid) / self.limit_bytes)
                time.sleep(WATCH_SECONDS)
        except FileNotFoundError, ProcessLookupError:
            return
