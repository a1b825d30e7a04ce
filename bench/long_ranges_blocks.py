"""Writes the blocks of long_ranges.py: a month of counters and native histograms, alerts that come and go, and days of requests.

Python cannot encode a hundred million samples, so the series of a metric share a few curves, and each chunk is encoded once.
"""

import itertools
import random
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path

from harness.wire import varint
from history_blocks import BLOCK_MS, Chunk, Labels, body_of, chunk_of, with_crc, write_block

MINUTE_MS = 60_000
DAY_MS = 86_400_000
HISTORY_MS = 30 * DAY_MS
HISTORY_INTERVAL_MS = 5 * MINUTE_MS
REQUESTS_MS = 4 * DAY_MS
REQUESTS_INTERVAL_MS = 30_000
REQUESTS_JOBS = 6
ALERTS_MS = 14 * DAY_MS
EPISODES = 4
EPISODE_SAMPLES = 10
CHUNK_SAMPLES = 144
FLOAT_CURVES = 32
HISTOGRAM_CURVES = 4
BUCKETS = 40
# The bits of a whole number in a histogram chunk, after each length of its prefix.
WIDTHS = [0, 3, 6, 9, 12, 18, 25, 56]

Series = tuple[Labels, list[Chunk]]


def labels_of(name: str, **others: str) -> Labels:
    return tuple(sorted(({"__name__": name} | others).items()))


def request_labels(number: int) -> Labels:
    return labels_of("requests_total", job=f"job-{number % REQUESTS_JOBS}", pod=f"pod-{number}")


def counter_chunks(draw: random.Random, times: range, digits: int | None) -> list[Chunk]:
    """Returns a counter whose increases are rounded to some digits."""
    values = list(itertools.accumulate(round(draw.uniform(0, 50), digits) for _ in times))
    return [
        chunk_of(times[at], times.step, CHUNK_SAMPLES, values[at], body_of(values[at : at + CHUNK_SAMPLES]))
        for at in range(0, len(times), CHUNK_SAMPLES)
    ]


def prefixed(width: int, number: int) -> str:
    return "1" * WIDTHS.index(width) + "0" + (f"{number % (1 << width):0{width}b}" if width else "")


def unsigned(number: int) -> str:
    return prefixed(next(width for width in WIDTHS if number >> width == 0), number)


def signed(number: int) -> str:
    return prefixed(next(width for width in WIDTHS[1:] if -(1 << width - 1) < number <= 1 << width - 1) if number else 0, number)


def histogram_chunk(times: range, histograms: Sequence[Sequence[int]]) -> Chunk:
    """Returns a chunk of histograms of schema 3 with one span, given the counts of their buckets."""
    bits = ["0" * 8, signed(3), unsigned(1), unsigned(BUCKETS), signed(-BUCKETS), unsigned(0)]
    before: list[int] = []
    deltas = [0] * (3 + BUCKETS)
    sum_before = 0
    for time_ms, counts in zip(times, histograms):
        numbers = [time_ms, sum(counts), 0, *(count - last for last, count in itertools.pairwise([0, *counts]))]
        (sum_bits,) = struct.unpack(">Q", struct.pack(">d", sum(counts) * 0.0731))
        if before:
            changes = [number - last for number, last in zip(numbers, before)]
            coded = [signed(change - delta) for change, delta in zip(changes, deltas)]
            deltas = changes
            # The sum is an XOR of which all 64 bits are written.
            bits += [*coded[:3], f"11{0:011b}{sum_bits ^ sum_before:064b}", *coded[3:]]
        else:
            bits += [signed(time_ms), unsigned(numbers[1]), unsigned(0), f"{sum_bits:064b}", *map(signed, numbers[3:])]
        before, sum_before = numbers, sum_bits
    text = "".join(bits)
    text += "0" * (-len(text) % 8)
    data = struct.pack(">HB", len(times), 0) + int(text, 2).to_bytes(len(text) // 8, "big")
    return times[0], times[-1], varint(len(data)) + with_crc(b"\2" + data)


def histogram_chunks(draw: random.Random, times: range) -> list[Chunk]:
    histograms = [[1] * BUCKETS]
    for _ in times[1:]:
        histograms.append([count + draw.getrandbits(11) for count in histograms[-1]])
    starts = range(0, len(times), CHUNK_SAMPLES)
    return [histogram_chunk(times[at : at + CHUNK_SAMPLES], histograms[at : at + CHUNK_SAMPLES]) for at in starts]


def alert_chunks(draw: random.Random, end_ms: int) -> list[Chunk]:
    """Returns episodes in different hours, so that none overlaps another or the end of a block."""
    hours = sorted(draw.sample(range(end_ms - ALERTS_MS + DAY_MS, end_ms, 60 * MINUTE_MS), EPISODES))
    body = body_of([1] * EPISODE_SAMPLES)
    return [chunk_of(hour + draw.randrange(45 * MINUTE_MS), MINUTE_MS, EPISODE_SAMPLES, 1, body) for hour in hours]


def generate(end_ms: int, floats: int, histograms: int, alerts: int, requests: int) -> Iterator[Series]:
    draw = random.Random(1)
    month = range(end_ms - HISTORY_MS + 7000, end_ms, HISTORY_INTERVAL_MS)
    curves = [counter_chunks(draw, month, 15) for _ in range(min(floats, FLOAT_CURVES))]
    for number, chunks in zip(range(floats), itertools.cycle(curves)):
        yield labels_of("busy_seconds_total", pod=f"pod-{number}"), chunks
    curves = [histogram_chunks(draw, month) for _ in range(min(histograms, HISTOGRAM_CURVES))]
    for number, chunks in zip(range(histograms), itertools.cycle(curves)):
        yield labels_of("latency_seconds", pod=f"pod-{number}"), chunks
    for number in range(alerts):
        yield labels_of("ALERTS", alertname=f"Alert{number % 15}", instance=f"node-{number // 15}"), alert_chunks(draw, end_ms)
    days = range(end_ms - REQUESTS_MS + 7000, end_ms, REQUESTS_INTERVAL_MS)
    curves = [counter_chunks(draw, days, None) for _ in range(min(requests, FLOAT_CURVES))]
    for number, chunks in zip(range(requests), itertools.cycle(curves)):
        yield request_labels(number), chunks


def write_blocks(directory: Path, end_ms: int, series: Sequence[Series]) -> None:
    """Writes blocks of two days, the last of which ends at a time."""
    for start_ms in range(end_ms - HISTORY_MS, end_ms, BLOCK_MS):
        times = range(start_ms, start_ms + BLOCK_MS)
        parts = [(labels, [chunk for chunk in chunks if chunk[0] in times]) for labels, chunks in series]
        if any(chunks for _, chunks in parts):
            write_block(directory, [part for part in parts if part[1]], times.stop)
