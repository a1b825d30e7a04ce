"""A target's page in each format of scraping, with metadata. Times are in milliseconds."""

# mypy: disable-error-code="import-not-found"

import functools
import itertools
import struct
from collections.abc import Iterator

from harness.wire import encode_label, field, varint
from workload.samples import NATIVE_BUCKETS, compute_values, encode_buckets
from workload.targets import Page

# Types of metric families in protobuf.
GAUGE = 1
HISTOGRAM = 4


def describe(name: str) -> str:
    return f"The current value of {name}."


class TextPage(Page):
    """All its series are gauges, so that every format stores the same ones. None may begin or end while it is served."""

    @functools.cached_property
    def names(self) -> list[str]:
        return [labels["__name__"] for labels in self.labels]

    @functools.cached_property
    def template(self) -> bytes:
        parts = []
        for name, members in itertools.groupby(zip(self.names, self.lines), key=lambda member: member[0]):
            parts.append(f"# HELP {name} {describe(name)}\n# TYPE {name} gauge\n".encode())
            parts += [line for _, line in members]
        return b"".join(parts)

    def render(self, at_ms: float) -> bytes:
        return self.template % tuple(compute_values(self.columns, at_ms).tolist())


class OpenMetricsPage(TextPage):
    content_type = b"application/openmetrics-text; version=1.0.0; charset=utf-8"

    def render(self, at_ms: float) -> bytes:
        return super().render(at_ms) + b"# EOF\n"


class ProtobufPage(TextPage):
    content_type = b"application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
    family_type = GAUGE

    @functools.cached_property
    def label_sets(self) -> list[bytes]:
        hidden = {"__name__", *self.target_labels}
        return [b"".join(encode_label(name, labels[name]) for name in sorted(labels.keys() - hidden)) for labels in self.labels]

    def encode_values(self, at_ms: float) -> Iterator[bytes]:
        for value in compute_values(self.columns, at_ms).tolist():
            yield b"\x12\x09\x09" + struct.pack("<d", value)

    def render(self, at_ms: float) -> bytes:
        families = []
        series = zip(self.names, self.label_sets, self.encode_values(at_ms))
        for name, members in itertools.groupby(series, key=lambda member: member[0]):
            family = field(1, name.encode()) + field(2, describe(name).encode()) + b"\x18" + varint(self.family_type)
            family += b"".join(field(4, labels + value) for _, labels, value in members)
            families.append(varint(len(family)) + family)
        return b"".join(families)


class NativeHistogramPage(ProtobufPage):
    family_type = HISTOGRAM

    def encode_values(self, at_ms: float) -> Iterator[bytes]:
        totals = compute_values(self.columns, at_ms)
        counts, buckets = encode_buckets(totals)
        schema_and_span = b"\x28\x04" + field(12, b"\x08\x33\x10" + varint(NATIVE_BUCKETS))
        for total, count, deltas in zip(totals.tolist(), counts.tolist(), buckets):
            count_and_sum = b"\x08" + varint(count) + b"\x11" + struct.pack("<d", total * 0.0731)
            yield field(7, count_and_sum + schema_and_span + field(13, deltas.tobytes()))
