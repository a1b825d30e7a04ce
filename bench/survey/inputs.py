"""The series of pods that the groups store. Times are in milliseconds."""

import heapq
from collections.abc import Iterator, Sequence

from harness.systems import System
from workload.samples import Data, Target

from .lineup import leave_out, write_to_all
from .trial import Trial

NAMESPACES = 20
PODS_PER_APP = 4
NODES = 100


def make_data(trial: Trial, end: int, purpose: str) -> Data:
    data = Data(end, 1)
    data.random = trial.make_random(purpose)
    return data


def make_pod_labels(data: Data, number: int) -> dict[str, str]:
    app = number // PODS_PER_APP
    pod = f"app-{app}-{data.word(10)}-{data.word(5)}"
    return {
        "namespace": f"team-{app % NAMESPACES}",
        "job": f"app-{app}",
        "pod": pod,
        "node": f"node-{data.random.randrange(NODES)}",
    }


def add_pods(data: Data, count: int, start: int, interval: int = 30_000) -> Iterator[Target]:
    """Yields pods that have no series yet."""
    for number in range(count):
        yield data.target(start, interval, **make_pod_labels(data, number))


def order_writes(
    everyone: Sequence[System], floats: Data, histograms: Data, start: int
) -> Iterator[tuple[int, bytes, Sequence[System]]]:
    """Yields remote writes in the order of their hours, each with the systems that can store it."""
    with_histograms = leave_out(everyone, "victoria")
    float_writes = ((hour, request, everyone) for hour, request in floats.hours(start, floats.end))
    native_writes = histograms.hours(start, histograms.end) if histograms.series else iter(())
    histogram_writes = ((hour, request, with_histograms) for hour, request in native_writes)
    return heapq.merge(float_writes, histogram_writes, key=lambda write: write[0])


def write_samples(everyone: Sequence[System], floats: Data, histograms: Data, start: int) -> None:
    for _, request, receivers in order_writes(everyone, floats, histograms, start):
        write_to_all(receivers, request)
