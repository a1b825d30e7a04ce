"""Series whose values are pure functions of time, and their encoding for remote write. Times are in milliseconds."""

# mypy: disable-error-code="import-not-found"

import dataclasses
import enum
import functools
import random
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
from harness.wire import encode_labels, field, varint, write_request

MINUTE = 60_000
HOUR = 60 * MINUTE
DAY = 24 * HOUR
FOREVER = 1 << 62
STALE = np.array([0x7FF0000000000002], np.uint64).view(np.float64)[0]
NATIVE_BUCKETS = 24
REQUEST_BYTES = 2_000_000
SERIES_AT_ONCE = 2000


class Kind(enum.IntEnum):
    CONSTANT = 0
    COUNTER = 1
    GAUGE = 2
    NATIVE_HISTOGRAM = 3


class Series(NamedTuple):
    start: int
    end: int
    interval: int
    # When in each interval the series is scraped.
    phase: int
    kind: Kind
    # A constant's value, a gauge's middle, or a counter's increase per second.
    size: float
    # Values are whole multiples of this.
    unit: float
    seed: int


def padded_varints(numbers: Any, width: int) -> Any:
    """Returns varints that all have the same width, along a new last axis."""
    encoded = (numbers[..., None].astype(np.int64) >> 7 * np.arange(width) & 127).astype(np.uint8)
    encoded[..., :-1] |= 128
    return encoded


def records(shape: tuple[int, ...], *parts: Any) -> Any:
    """Joins constant bytes and arrays of bytes into one record for each sample."""
    arrays = []
    for part in parts:
        arrays.append(np.broadcast_to(np.frombuffer(part, np.uint8), (*shape, len(part))) if isinstance(part, bytes) else part)
    return np.concatenate(arrays, axis=-1)


def float_bytes(values: Any) -> Any:
    return np.ascontiguousarray(values, "<f8")[..., None].view(np.uint8)


def encode_floats(times: Any, values: Any) -> Any:
    return records(times.shape, b"\x12\x10\x09", float_bytes(values), b"\x10", padded_varints(times, 6))


def encode_buckets(totals: Any) -> tuple[Any, Any]:
    """Returns the counts of histograms whose buckets have the shape of a bell, and those buckets as packed deltas."""
    bell = np.exp(-(((np.arange(NATIVE_BUCKETS) - 10) / 4) ** 2))
    counts = (totals[..., None] * bell / bell.sum()).astype(np.int64)
    deltas = np.diff(counts, prepend=0)
    return counts.sum(-1), padded_varints(deltas << 1 ^ deltas >> 63, 5).reshape(*totals.shape, -1)


def encode_native_histograms(times: Any, totals: Any) -> Any:
    """Returns histograms of schema 2."""
    counts, zigzag = encode_buckets(totals)
    count_and_sum = [b"\x08", padded_varints(counts, 6), b"\x19", float_bytes(totals * 0.0731)]
    schema_and_span = b"\x20\x04\x30\x00" + field(11, b"\x08\x33\x10" + varint(NATIVE_BUCKETS))
    buckets = [b"\x62" + varint(zigzag.shape[-1]), zigzag]
    message = records(times.shape, *count_and_sum, schema_and_span, *buckets, b"\x78", padded_varints(times, 6))
    return records(times.shape, b"\x22" + varint(message.shape[-1]), message)


def requests(series: Iterable[bytes]) -> Iterator[bytes]:
    """Packs encoded series into the bodies of remote writes."""
    batch: list[bytes] = []
    size = 0
    for one in series:
        batch.append(one)
        size += len(one)
        if size > REQUEST_BYTES:
            yield write_request(batch)
            batch, size = [], 0
    if batch:
        yield write_request(batch)


def noise(seeds: Any, scrapes: Any) -> Any:
    """Returns numbers from 0 to 1."""
    mixed = (seeds.astype(np.uint64) + scrapes.astype(np.uint64)) * np.uint64(0x9E3779B97F4A7C15)
    mixed = (mixed ^ mixed >> np.uint64(31)) * np.uint64(0xBF58476D1CE4E5B9)
    return (mixed >> np.uint64(40)) / (1 << 24)


def compute_values(columns: Any, times: Any) -> Any:
    """Takes an array for each field of `Series`. Counters never fall between times that are 0.9 of an interval apart."""
    start, _, interval, _, kind, size, unit, seed = columns
    drawn = noise(seed, np.floor(times / interval))
    counter = size * np.maximum(times - start + 0.9 * interval * drawn, 0) / 1000
    gauge = size * (1 + 0.2 * np.sin(times / HOUR + seed) + 0.02 * drawn)
    # Only a division gives the floats that parsing a decimal number would.
    per_unit = np.where(unit < 1, np.round(1 / unit), 1 / unit)
    return np.where(kind == Kind.CONSTANT, size, np.floor(np.where(kind == Kind.GAUGE, gauge, counter) * per_unit) / per_unit)


class Data:
    """A data set whose queries are asked at `end`. Every series has cluster="prod", as if from a Prometheus with that label."""

    def __init__(self, end: int, scale: float) -> None:
        self.end = end
        self.scale = scale
        self.random = random.Random(1)
        self.labels: list[dict[str, str]] = []
        self.series: list[Series] = []
        self.names: set[str] = set()
        # What a user has chosen in the dashboards.
        self.variables: dict[str, str] = {}
        self.samples_encoded = 0

    @functools.cached_property
    def encoded_labels(self) -> list[bytes]:
        """No series may be added after the first use."""
        return [encode_labels(labels) for labels in self.labels]

    def scaled(self, count: int) -> range:
        return range(max(2, round(count * self.scale)))

    def word(self, length: int) -> str:
        return "".join(self.random.choices("bcdfghjklmnpqrstvwxz2456789", k=length))

    def hex(self, digits: int) -> str:
        return f"{self.random.getrandbits(4 * digits):0{digits}x}"

    def lives(self, start: int, end: int, mean: int) -> Iterator[tuple[int, int]]:
        """Yields the start and end of pods that replace one another."""
        while start < end:
            replaced = start + 5 * MINUTE + int(self.random.expovariate(1 / mean))
            yield start, replaced
            start = replaced

    def target(self, start: int, interval: int = 30_000, /, **labels: str) -> Target:
        return Target(self, start, FOREVER, interval, self.random.randrange(interval), {"cluster": "prod", **labels})

    def hours(self, start: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Yields remote writes, each with the start of its hour. Both times must be whole intervals of all series."""
        table = np.array(self.series, np.float64)
        starts, ends, intervals, _, kinds = table.T[:5]
        is_native = kinds == Kind.NATIVE_HISTOGRAM
        for hour in range(max(start, int(starts.min())) // HOUR * HOUR, end, HOUR):
            first, last = max(hour, start), min(hour + HOUR, end)
            is_alive = (starts < last) & (ends + intervals > first)
            encoded: list[bytes] = []
            for interval, native in sorted(set(zip(intervals[is_alive], is_native[is_alive]))):
                alike = np.flatnonzero(is_alive & (intervals == interval) & (is_native == native))
                scrapes = np.arange(first // interval, last // interval)
                for offset in range(0, len(alike), SERIES_AT_ONCE):
                    encoded += self.encode(table, alike[offset : offset + SERIES_AT_ONCE], scrapes)
            for request in requests(encoded):
                yield hour, request

    def encode(self, table: Any, chosen: Any, scrapes: Any) -> Iterator[bytes]:
        """Encodes series that are all floats or all histograms. A series of floats ends with a staleness marker."""
        columns = table[chosen].T[..., None]
        start, end, interval, phase, kind = columns[:5]
        times = scrapes * interval + phase
        values = compute_values(columns, times)
        if kind[0, 0] == Kind.NATIVE_HISTOGRAM:
            encoded, is_sent = encode_native_histograms(times, values), times < end
        else:
            encoded, is_sent = encode_floats(times, np.where(times >= end, STALE, values)), times < end + interval
        for number, row, first, last in zip(chosen.tolist(), encoded, (times < start).sum(1).tolist(), is_sent.sum(1).tolist()):
            if first < last:
                self.samples_encoded += last - first
                yield self.encoded_labels[number] + row[first:last].tobytes()


@dataclasses.dataclass
class Target:
    """A scrape target, or a part of one. Its methods add series; `names` are separated by spaces."""

    data: Data
    start: int
    end: int
    interval: int
    phase: int
    labels: dict[str, str]

    def part(self, start: int = 0, end: int = FOREVER, /, **labels: str) -> Target:
        """Returns a part with more labels, or with a shorter life."""
        return dataclasses.replace(self, start=max(start, self.start), end=min(end, self.end), labels=self.labels | labels)

    def add(self, kind: Kind, names: str, size: float, unit: float, labels: dict[str, str], seed: int = 0) -> None:
        for name in names.split():
            own_seed = seed or self.data.random.getrandbits(40)
            self.data.names.add(name)
            self.data.labels.append(self.labels | labels | {"__name__": name})
            self.data.series.append(Series(self.start, self.end, self.interval, self.phase, kind, size, unit, own_seed))

    def constant(self, names: str, value: float = 1, /, **labels: str) -> None:
        self.add(Kind.CONSTANT, names, value, 1, labels)

    def counter(self, names: str, rate: float, unit: float = 1, /, **labels: str) -> None:
        self.add(Kind.COUNTER, names, rate * self.data.random.lognormvariate(0, 1), unit, labels)

    def gauge(self, names: str, middle: float, unit: float = 1, /, **labels: str) -> None:
        self.add(Kind.GAUGE, names, middle * self.data.random.uniform(0.5, 1.5), unit, labels)

    def native_histogram(self, name: str, rate: float, /, **labels: str) -> None:
        self.add(Kind.NATIVE_HISTOGRAM, name, rate * self.data.random.lognormvariate(0, 1), 1, labels)

    def histogram(self, name: str, rate: float, bounds: Sequence[float], /, **labels: str) -> None:
        # With one seed, no bucket overtakes the next.
        seed = self.data.random.getrandbits(40)
        rate *= self.data.random.lognormvariate(0, 1)
        for number, bound in enumerate(bounds, 1):
            self.add(Kind.COUNTER, f"{name}_bucket", rate * (1 - 0.25**number), 1, labels | {"le": str(float(bound))}, seed)
        self.add(Kind.COUNTER, f"{name}_bucket", rate, 1, labels | {"le": "+Inf"}, seed)
        self.add(Kind.COUNTER, f"{name}_count", rate, 1, labels, seed)
        self.add(Kind.COUNTER, f"{name}_sum", rate * 0.03, 1e-9, labels, seed)
