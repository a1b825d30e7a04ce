"""Processor time of other processes, on Linux."""

import time


def cpu_seconds(*pids: int) -> float:
    # The clock that clock_getcpuclockid(3) gives. The ticks of /proc are too coarse for a few queries.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
