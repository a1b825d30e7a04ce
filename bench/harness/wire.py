"""The pieces of protobuf and snappy with which the benchmarks write requests and blocks, and read responses."""

import functools
import struct
from collections.abc import Iterable, Iterator, Mapping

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
    return wrap_in_snappy(b"".join(field(1, one) for one in series))


def wrap_in_snappy(message: bytes) -> bytes:
    """Returns a snappy block of one literal."""
    return varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message


def encode_attribute(number: int, key: str, value: str) -> bytes:
    """Returns an attribute of OpenTelemetry."""
    return field(number, field(1, key.encode()) + field(2, field(1, value.encode())))


def one_sample_each(series: Iterable[Mapping[str, str]], seconds: float, value: float = 1) -> bytes:
    """Returns the body of a remote write that gives the same sample to several series."""
    sample = encode_sample(round(seconds * 1000), value)
    return write_request(encode_labels(labels) + sample for labels in series)


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number, and the position after it."""
    number = 0
    shift = 0
    while True:
        number |= (data[at] & 127) << shift
        shift += 7
        at += 1
        if data[at - 1] < 128:
            return number, at


def read_fields(message: bytes, wanted: int) -> Iterator[bytes]:
    """Yields the content of each field that has a number, unless it is a varint."""
    at = 0
    while at < len(message):
        key, at = read_varint(message, at)
        match key & 7:
            case 0:
                _, at = read_varint(message, at)
                continue
            case 2:
                length, at = read_varint(message, at)
            case wire_type:
                length = 8 if wire_type == 1 else 4
        if key >> 3 == wanted:
            yield message[at : at + length]
        at += length


def unpack_snappy(block: bytes) -> bytes:
    _, at = read_varint(block, 0)
    unpacked = bytearray()
    while at < len(block):
        kind = block[at] & 3
        upper = block[at] >> 2
        width = max(upper - 59, 0) if kind == 0 else 1 << kind - 1
        number = int.from_bytes(block[at + 1 : at + 1 + width], "little")
        at += 1 + width
        if kind == 0:
            length = (number if width else upper) + 1
            unpacked += block[at : at + length]
            at += length
            continue
        length = (upper & 7) + 4 if kind == 1 else upper + 1
        distance = upper >> 3 << 8 | number if kind == 1 else number
        start = len(unpacked) - distance
        # A copy may overlap its own output.
        unpacked += (unpacked[start : start + length] * (length // distance + 1))[:length]
    return bytes(unpacked)
