"""The ways in which programs fetch samples: remote read, exports, and a query from the command line. Times are in seconds."""

import json
import struct
from collections.abc import Sequence

from harness import client
from harness.systems import System
from harness.wire import field, read_fields, read_varint, unpack_snappy, varint, wrap_in_snappy

from .answers import SAMPLE_LINE, Answer, read_points
from .asking import HOUR_SECONDS
from .lineup import leave_out
from .trial import Requests, Trial, run_command

ROWS = ["exports/remote-read", "exports/remote-read-streamed", "exports/text", "commands/query"]
METRIC = "memory_bytes"
QUERY = f"sum by (namespace) ({METRIC})"
# The response types of remote read.
SAMPLES = 0
STREAMED_XOR_CHUNKS = 1
CHECKSUM_BYTES = 4


def make_remote_read(namespace: str, end: int, response_type: int) -> bytes:
    query = b"\x08" + varint((end - HOUR_SECONDS) * 1000) + b"\x10" + varint(end * 1000)
    for name, value in ("__name__", METRIC), ("namespace", namespace):
        query += field(3, field(2, name.encode()) + field(3, value.encode()))
    return wrap_in_snappy(field(1, query) + field(2, varint(response_type)))


def read_label_set(series: bytes) -> bytes:
    return b"".join(read_fields(series, 1))


def add_up_samples(body: bytes) -> Answer:
    """Returns the sum of each series' values."""
    sums = {}
    for result in read_fields(unpack_snappy(body), 1):
        for series in read_fields(result, 1):
            values = (value for sample in read_fields(series, 2) for value in read_fields(sample, 1))
            sums[read_label_set(series)] = sum(struct.unpack("<d", value)[0] for value in values)
    return sums


def count_chunk_samples(body: bytes) -> Answer:
    """Returns the number of each series' samples, with which a chunk begins. Systems divide a series into different chunks."""
    counts: dict[bytes, float] = {}
    at = 0
    while at < len(body):
        length, at = read_varint(body, at)
        at += CHECKSUM_BYTES
        for series in read_fields(body[at : at + length], 1):
            chunks = (data for chunk in read_fields(series, 2) for data in read_fields(chunk, 4))
            labels = read_label_set(series)
            counts[labels] = counts.get(labels, 0) + sum(int.from_bytes(data[:2]) for data in chunks)
        at += length
    return counts


def export_text(trial: Trial, system: System, selector: str, end: int) -> bytes:
    """Uses each system's own way. For VictoriaMetrics, that is curl."""
    start = end - HOUR_SECONDS
    if system.name == "victoria":
        url = client.api_url(system.url, "export", start=start, end=end, **{"match[]": selector})
        return run_command("curl", "--silent", "--show-error", "--fail", "--noproxy", "*", url)
    if system.name == "prometheus":
        flags = [f"--match={selector}", f"--min-time={start * 1000}", f"--max-time={end * 1000}"]
        return run_command(f"{trial.args.peers}/promtool", "tsdb", "dump-openmetrics", *flags, system.home / "data")
    flags = [f"--url={system.url}", f"--match={selector}", f"--start={start}", f"--end={end}"]
    return run_command(trial.find_binary(system.name), "export", "openmetrics", *flags)


def read_export(body: bytes) -> Answer:
    if body.startswith(b"{"):
        values = [value for line in body.splitlines() for value in json.loads(line)["values"]]
    else:
        values = [float(value) for _, value in SAMPLE_LINE.findall(body)]
    return {"samples": len(values), "sum": sum(values)} if values else {}


def run_query(trial: Trial, system: System, end: int) -> bytes:
    if system.name in ("prometheus", "victoria"):
        command = [f"{trial.args.peers}/promtool", "query", "-o", "json", "instant", f"--time={end}", system.url, QUERY]
        # promtool prints only the result.
        return b'{"data": {"resultType": "vector", "result": %s}}' % run_command(*command)
    flags = [f"--url={system.url}", f"--time={end}", "--output=json"]
    return b'{"data": %s}' % run_command(trial.find_binary(system.name), "query", *flags, QUERY)


def measure(trial: Trial, everyone: Sequence[System], namespace: str, end: int) -> None:
    def read_remotely(system: System, response_type: int) -> bytes:
        return client.get(f"{system.url}/api/v1/read", make_remote_read(namespace, end, response_type), client.REMOTE_WRITE)

    readable = leave_out(everyone, "victoria")
    selector = f'{METRIC}{{namespace="{namespace}"}}'
    whole, streamed, text, query = ROWS
    trial.time_requests(whole, readable, Requests(lambda system, _: read_remotely(system, SAMPLES), add_up_samples))
    chunks = Requests(lambda system, _: read_remotely(system, STREAMED_XOR_CHUNKS), count_chunk_samples)
    trial.time_requests(streamed, readable, chunks)
    trial.time_requests(text, everyone, Requests(lambda system, _: export_text(trial, system, selector, end), read_export))
    trial.time_requests(query, everyone, Requests(lambda system, _: run_query(trial, system, end), read_points, ["victoria"]))
