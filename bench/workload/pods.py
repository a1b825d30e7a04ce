"""Equal targets, each of which exposes several pods, as cAdvisor does. A pod has 100 series with 8 to 10 labels."""

import argparse
import time

from .kubernetes import BOUNDS, PAGE_BYTES
from .samples import HOUR, Data, Target

SERIES_PER_POD = 100
HANDLERS = ["/api/v1/orders", "/api/v1/users", "/api/v1/search", "/healthz"]


def parse_series(text: str) -> int:
    """Parses the flag for the series of a target."""
    if int(text) <= 0 or int(text) % SERIES_PER_POD:
        raise argparse.ArgumentTypeError(f"must be a multiple of {SERIES_PER_POD}")
    return int(text)


def make_pods(targets: int, series_per_target: int, interval_seconds: int, churn: float = 0, churn_seconds: int = 1) -> Data:
    """The share `churn` of the pods is replaced, at random times within `churn_seconds` from now."""
    data = Data(round(time.time() * 1000), 1)
    for number in range(targets):
        target = data.target(data.end - HOUR, interval_seconds * 1000, job="pods", instance=f"target-{number}")
        target.constant("up")
        for _ in range(series_per_target // SERIES_PER_POD):
            if data.random.random() < churn:
                replaced_at = data.end + data.random.randrange(churn_seconds * 1000)
                add_pod(target.part(0, replaced_at))
                add_pod(target.part(replaced_at))
            else:
                add_pod(target)
    return data


def add_pod(target: Target) -> None:
    data = target.data
    app = data.random.randrange(100)
    name = f"app-{app}-{data.word(10)}-{data.word(5)}"
    node = f"ip-10-0-1-{data.random.randrange(200)}.internal"
    pod = target.part(namespace=f"team-{app % 10}", pod=name, container=f"app-{app}", node=node)
    pod.counter("process_cpu_seconds_total", 0.1, 0.01)
    pod.gauge("process_resident_memory_bytes go_memstats_heap_inuse_bytes go_memstats_stack_inuse_bytes", 2e8, PAGE_BYTES)
    pod.gauge("go_goroutines process_open_fds", 100)
    pod.constant("process_max_fds process_start_time_seconds", 1e6)
    for handler in HANDLERS:
        pod.histogram("http_request_duration_seconds", 5, BOUNDS, handler=handler)
        pod.counter("http_request_bytes_total http_response_bytes_total", 1e4, handler=handler)
        pod.gauge("http_requests_in_flight", 20, handler=handler)
        for code, rate in (("200", 5), ("204", 1), ("400", 0.01), ("404", 0.1), ("500", 0), ("503", 0)):
            pod.counter("http_requests_total", rate, handler=handler, code=code)
