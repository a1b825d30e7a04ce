"""Writes months of samples as blocks of Prometheus, for history.py: pods that come and go, restart, and have bursts of errors.

Python cannot encode hundreds of millions of samples, so most chunks share their bits. A chunk stores each value as its XOR with the one
before. A counter that gains exactly 2^k in each chunk has the same XORs in every chunk with the same curve and the same power of two, and only
the chunk's first time and value differ. Chunks in which something happens are encoded sample by sample.
"""

import functools
import itertools
import json
import random
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness.wire import varint

BLOCK_MS = 2 * 86_400_000
CHUNK_SAMPLES = 120
CURVES = 64
JOBS = 5
BURST = 100
# Each counter with the power of two that it gains in a chunk.
COUNTERS = [
    ({"__name__": "requests_total"}, 16),
    ({"__name__": "cpu_seconds_total"}, 12),
    ({"__name__": "duration_seconds_bucket", "le": "0.1"}, 14),
    ({"__name__": "duration_seconds_bucket", "le": "1.0"}, 15),
    ({"__name__": "duration_seconds_bucket", "le": "+Inf"}, 16),
]
OTHERS = [{"__name__": "errors_total"}, {"__name__": "memory_bytes"}, {"__name__": "up"}]
SERIES_PER_POD = len(COUNTERS) + len(OTHERS)

Labels = tuple[tuple[str, str], ...]
# The values after the first one as bits, and their CRC register.
Body = tuple[bytes, int]
# The first and last time of a chunk, and its bytes in a segment.
Chunk = tuple[int, int, bytes]


def crc_of_byte(register: int) -> int:
    for _ in range(8):
        register = register >> 1 ^ 0x82F63B78 * (register & 1)
    return register


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def crc_register(data: bytes, register: int) -> int:
    for byte in data:
        register = CRC_TABLE[(register ^ byte) & 255] ^ register >> 8
    return register


def with_crc(data: bytes) -> bytes:
    return data + struct.pack(">I", crc_register(data, 0xFFFFFFFF) ^ 0xFFFFFFFF)


@functools.cache
def crc_shift(length: int) -> list[list[int]]:
    """Returns, for each byte of a register, what it becomes after this many zeros. The CRC is linear, so a body's is computed once."""
    tables = []
    for byte in range(4):
        table = [0]
        for bit in range(8):
            shifted = crc_register(bytes(length), 1 << 8 * byte + bit)
            table += [known ^ shifted for known in table]
        tables.append(table)
    return tables


def body_of(values: Sequence[float]) -> Body:
    words = struct.unpack(f">{len(values)}Q", struct.pack(f">{len(values)}d", *values))
    parts, leading, trailing = [], 64, 64
    for change in (before ^ after for before, after in itertools.pairwise(words)):
        control = "10"
        ahead, behind = min(64 - change.bit_length(), 31), (change & -change).bit_length() - 1
        if change and (ahead < leading or behind < trailing):
            leading, trailing = ahead, behind
            control = f"11{leading:05b}{(64 - leading - trailing) % 64:06b}"
        parts.append(f"{control}{change >> trailing:0{64 - leading - trailing}b}" if change else "0")
    # The zero between two values says that the interval stays.
    bits = "0".join(parts)
    bits += "0" * (-len(bits) % 8)
    data = int(bits or "0", 2).to_bytes(len(bits) // 8, "big")
    return data, crc_register(data, 0)


def chunk_of(first_ms: int, interval_ms: int, count: int, first_value: float, body: Body) -> Chunk:
    head = struct.pack(">BH", 1, count) + varint(2 * first_ms) + struct.pack(">d", first_value)
    head += varint(interval_ms) if count > 1 else b""
    data, crc = body
    register = crc_register(head, 0xFFFFFFFF)
    for table in crc_shift(len(data)):
        crc ^= table[register & 255]
        register >>= 8
    stored = varint(len(head) - 1 + len(data)) + head + data + struct.pack(">I", crc ^ 0xFFFFFFFF)
    return first_ms, first_ms + (count - 1) * interval_ms, stored


@functools.cache
def rising(curve: int, power: int) -> list[int]:
    """Returns a counter's values in one chunk: from 0 to just below 2^power."""
    draw = random.Random(curve)
    totals = list(itertools.accumulate((draw.uniform(0.5, 1.5) for _ in range(CHUNK_SAMPLES)), initial=0.0))
    return [int(total / totals[-1] * (1 << power)) for total in totals[:-1]]


@functools.cache
def rising_body(curve: int, power: int, base_bits: int) -> Body:
    return body_of([(1 << base_bits >> 1) + value for value in rising(curve, power)])


@functools.cache
def wandering(curve: int) -> list[int]:
    draw = random.Random(curve)
    return list(itertools.accumulate((draw.randint(-500, 500) * 4096 for _ in range(CHUNK_SAMPLES - 1)), initial=500 << 20))


@functools.cache
def wandering_body(curve: int) -> Body:
    return body_of(wandering(curve))


CONSTANT_BODY = body_of([1] * CHUNK_SAMPLES)


@dataclass
class Pod:
    """One pod, with times counted in scrapes."""

    name: str
    job: str
    born: int
    ended: int
    phase_ms: int
    chunks_since_start: int = 0
    errors: int = 0
    chunks: list[list[Chunk]] = field(default_factory=lambda: [[] for _ in range(SERIES_PER_POD)])

    def scrape(self, draw: random.Random, first: int, start_ms: int, interval_ms: int) -> None:
        """Adds to each series the chunk that begins with a scrape."""
        since, until = max(self.born - first, 0), min(self.ended - first, CHUNK_SAMPLES)
        restart = draw.randrange(CHUNK_SAMPLES // 2) if draw.random() < 1 / 200 else None
        burst = draw.randrange(CHUNK_SAMPLES) if draw.random() < 1 / 500 else None
        first_ms = start_ms + (first + since) * interval_ms + self.phase_ms
        curves = [draw.getrandbits(16) % CURVES for _ in range(len(COUNTERS) + 1)]
        bases = [self.chunks_since_start << power for _, power in COUNTERS]
        if restart is None and burst is None and (since, until) == (0, CHUNK_SAMPLES):
            made = [
                (base, rising_body(curve, power, base.bit_length())) for (_, power), curve, base in zip(COUNTERS, curves, bases)
            ]
            made += [(self.errors, CONSTANT_BODY), (wandering(curves[-1])[0], wandering_body(curves[-1])), (1, CONSTANT_BODY)]
        else:
            columns = [restarted(rising(curve, power), base, restart) for (_, power), curve, base in zip(COUNTERS, curves, bases)]
            errors = []
            for at in range(CHUNK_SAMPLES):
                self.errors = 0 if at == restart else self.errors + BURST * (at == burst)
                errors.append(self.errors)
            columns += [errors, wandering(curves[-1]), [1] * CHUNK_SAMPLES]
            made = [(column[since], body_of(column[since:until])) for column in columns]
        self.chunks_since_start = 1 if restart is not None else self.chunks_since_start + 1
        for chunks, (value, body) in zip(self.chunks, made):
            chunks.append(chunk_of(first_ms, interval_ms, until - since, value, body))

    def take_series(self) -> Iterator[tuple[Labels, list[Chunk]]]:
        for own, chunks in zip([labels for labels, _ in COUNTERS] + OTHERS, self.chunks):
            yield tuple(sorted((own | {"job": self.job, "pod": self.name}).items())), chunks
        self.chunks = [[] for _ in range(SERIES_PER_POD)]


def restarted(curve: list[int], base: int, restart: int | None) -> list[int]:
    """Returns the values of a counter that begins again at a scrape, and then catches up with its curve."""
    if restart is None:
        return [base + value for value in curve]
    rest = CHUNK_SAMPLES - restart
    return [base + value for value in curve[:restart]] + [curve[at * CHUNK_SAMPLES // rest] for at in range(rest)]


def section(content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + with_crc(content)


def text(word: str) -> bytes:
    return varint(len(word)) + word.encode()


def sample_count(stored: bytes) -> int:
    """Returns the number that follows a chunk's length, of one or two bytes, and its encoding."""
    return int.from_bytes(stored[3:5] if stored[0] & 128 else stored[2:4], "big")


def write_block(directory: Path, series: list[tuple[Labels, list[Chunk]]], end_ms: int) -> None:
    """Writes a block as docs/formats/tsdb.md describes it."""
    series.sort()
    symbols = sorted({word for labels, _ in series for pair in labels for word in pair})
    numbers = {word: varint(number) for number, word in enumerate(symbols)}
    index = bytearray(bytes.fromhex("baaad70002") + section(struct.pack(">I", len(symbols)) + b"".join(map(text, symbols))))
    segment = bytearray.fromhex("85bd40dd01000000")
    series_at = len(index)
    postings: dict[tuple[str, str], list[int]] = {}
    for labels, chunks in series:
        index += bytes(-len(index) % 16)
        for pair in (("", ""), *labels):
            postings.setdefault(pair, []).append(len(index) // 16)
        entry = varint(len(labels)) + b"".join(numbers[word] for pair in labels for word in pair) + varint(len(chunks))
        before = None
        for first_ms, last_ms, stored in chunks:
            time, place = (first_ms - before[0], 2 * (len(segment) - before[1])) if before else (2 * first_ms, len(segment))
            entry += varint(time) + varint(last_ms - first_ms) + varint(place)
            before = last_ms, len(segment)
            segment += stored
        index += varint(len(entry)) + with_crc(entry)
    index += bytes(-len(index) % 4)
    postings_at, table = len(index), struct.pack(">I", len(postings))
    for (name, value), references in sorted(postings.items()):
        table += b"\2" + text(name) + text(value) + varint(len(index))
        index += section(struct.pack(f">{len(references) + 1}I", len(references), *references))
    table_at = len(index)
    index += section(table) + with_crc(struct.pack(">6Q", 5, series_at, postings_at, table_at, postings_at, table_at))
    all_chunks = [chunk for _, chunks in series for chunk in chunks]
    samples = sum(sample_count(stored) for _, _, stored in all_chunks)
    ulid = f"01{end_ms:024d}"
    meta = {
        "ulid": ulid,
        "minTime": min(first_ms for first_ms, _, _ in all_chunks),
        "maxTime": end_ms,
        "version": 1,
        "stats": {"numSamples": samples, "numSeries": len(series), "numChunks": len(all_chunks)},
        "compaction": {"level": 1, "sources": [ulid]},
    }
    (directory / ulid / "chunks").mkdir(parents=True)
    (directory / ulid / "chunks/000001").write_bytes(segment)
    (directory / ulid / "index").write_bytes(index)
    (directory / ulid / "meta.json").write_text(json.dumps(meta))


def write_blocks(directory: Path, start_ms: int, end_ms: int, series: int, interval_ms: int) -> None:
    """Writes blocks of two days, with this many series at each time. A pod lives 3 to 30 days."""
    draw, names, day = random.Random(1), itertools.count(), 86_400_000 // interval_ms

    def new_pod(job: str, born: int) -> Pod:
        return Pod(f"pod-{next(names)}", job, born, born + draw.randint(3 * day, 30 * day), draw.randrange(1, interval_ms))

    pods = [new_pod(f"job-{number % JOBS}", 0) for number in range(max(1, series // SERIES_PER_POD))]
    for block_ms in range(start_ms, end_ms, BLOCK_MS):
        block = (block_ms - start_ms) // interval_ms
        written: list[tuple[Labels, list[Chunk]]] = []
        for number, pod in enumerate(pods):
            for first in range(block, block + BLOCK_MS // interval_ms, CHUNK_SAMPLES):
                if pod.ended > first:
                    pod.scrape(draw, first, start_ms, interval_ms)
                if pod.ended < first + CHUNK_SAMPLES:
                    written += pod.take_series()
                    pod = pods[number] = new_pod(pod.job, pod.ended)
                    pod.scrape(draw, first, start_ms, interval_ms)
            written += pod.take_series()
        write_block(directory, [one for one in written if one[1]], block_ms + BLOCK_MS)
