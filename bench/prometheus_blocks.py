"""Writes a month of samples as blocks of Prometheus, for backfill.py.

A chunk stores each value as its XOR with the one before. That part is encoded by itself, so that chunks can share it.
"""

import functools
import itertools
import json
import struct
from collections.abc import Sequence
from pathlib import Path

from harness.wire import varint

MINUTE_MS = 60_000
DAY_MS = 86_400_000
BLOCK_MS = 2 * DAY_MS
HISTORY_MS = 30 * DAY_MS
CHUNK_SAMPLES = 144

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


def labels_of(name: str, **others: str) -> Labels:
    return tuple(sorted(({"__name__": name} | others).items()))


def write_blocks(directory: Path, end_ms: int, series: Sequence[tuple[Labels, list[Chunk]]]) -> None:
    """Writes blocks of two days, the last of which ends at a time."""
    for start_ms in range(end_ms - HISTORY_MS, end_ms, BLOCK_MS):
        times = range(start_ms, start_ms + BLOCK_MS)
        parts = [(labels, [chunk for chunk in chunks if chunk[0] in times]) for labels, chunks in series]
        if any(chunks for _, chunks in parts):
            write_block(directory, [part for part in parts if part[1]], times.stop)
