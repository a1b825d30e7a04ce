"""The pieces of protobuf and snappy with which the benchmarks write requests and blocks."""

import functools
import struct
from collections.abc import Iterable, Mapping

CACHED_LABELS_MAX = 4096


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, content: bytes) -> bytes:
    """Returns a length-delimited field."""
    return varint(number << 3 | 2) + varint(len(content)) + content


@functools.lru_cache(CACHED_LABELS_MAX)
def encode_label(name: str, value: str) -> bytes:
    return field(1, field(1, name.encode()) + field(2, value.encode()))


def encode_labels(labels: Mapping[str, str]) -> bytes:
    return b"".join(encode_label(name, value) for name, value in sorted(labels.items()) if value)


def encode_sample(time_ms: int, value: float) -> bytes:
    return field(2, b"\x09" + struct.pack("<d", value) + b"\x10" + varint(time_ms))


def write_request(series: Iterable[bytes]) -> bytes:
    """Returns the body of a remote write. Each series is its encoded labels, followed by its encoded samples."""
    message = b"".join(field(1, one) for one in series)
    # A snappy block of one literal.
    return varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message


def one_sample_each(series: Iterable[Mapping[str, str]], seconds: float, value: float = 1) -> bytes:
    """Returns the body of a remote write that gives the same sample to several series."""
    sample = encode_sample(round(seconds * 1000), value)
    return write_request(encode_labels(labels) + sample for labels in series)
