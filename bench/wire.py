"""The pieces of protobuf and snappy with which the benchmarks write requests and blocks."""

import struct


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, content: bytes) -> bytes:
    """Returns a length-delimited field."""
    return varint(number << 3 | 2) + varint(len(content)) + content


def snappy(data: bytes) -> bytes:
    """Returns a snappy block of one literal."""
    return varint(len(data)) + b"\xfc" + struct.pack("<I", len(data) - 1) + data
