"""Reads Norn's tables with pyarrow, Polars and DuckDB. data_frames.rs starts the server, writes the samples, and runs this."""

# mypy: disable-error-code="import-not-found,import-untyped"

import json
import pathlib
import subprocess
import sys
import urllib.parse
import urllib.request
from typing import Any

import duckdb
import polars
import pyarrow
import pyarrow.parquet

NORN, ADDRESS = sys.argv[1:3]
OLD_MS, RAW_MS = map(int, sys.argv[3:5])
MINUTE_MS = 60_000
END = str(RAW_MS // 1000 + 180)
ARROW = {"Accept": "application/vnd.apache.arrow.stream"}
HISTOGRAM = {
    "count": 6.0,
    "sum": 25.5,
    "buckets": [
        {"lower": float("-inf"), "upper": 0.5, "count": 2.0, "lower_inclusive": True, "upper_inclusive": True},
        {"lower": 0.5, "upper": 2.5, "count": 2.0, "lower_inclusive": False, "upper_inclusive": True},
        {"lower": 2.5, "upper": float("inf"), "count": 2.0, "lower_inclusive": False, "upper_inclusive": True},
    ],
}
QUERY = '{__name__=~"latency|load"}[10m]'
COLUMNS = ["time", "value", "histogram", "__name__", "cluster", "job", "label_value"]
ROWS = [
    (RAW_MS, 0.5, None, "latency", "eu", None, None),
    (RAW_MS + MINUTE_MS, None, HISTOGRAM, "latency", "eu", None, None),
    (RAW_MS, 1.5, None, "load", "eu", "a", None),
    (RAW_MS + MINUTE_MS, float("nan"), None, "load", "eu", "a", None),
    (RAW_MS + 2 * MINUTE_MS, float("inf"), None, "load", "eu", "a", None),
    (RAW_MS, -2.0, None, "load", "eu", "b", "größe"),
]
# DuckDB would otherwise fetch extensions from the internet.
SQL = duckdb.connect(config={"autoinstall_known_extensions": False})


def check(found: Any, expected: Any) -> None:
    """Compares the notation, in which NaN equals itself."""
    assert repr(found) == repr(expected), f"found\n{found!r}\nexpected\n{expected!r}"


def ask(path: str, **parameters: str) -> bytes:
    request = urllib.request.Request(f"http://{ADDRESS}/api/v1/{path}", urllib.parse.urlencode(parameters).encode(), ARROW)
    with urllib.request.urlopen(request, timeout=120) as response:
        return bytes(response.read())


def norn(*arguments: str) -> subprocess.CompletedProcess[bytes]:
    ended = subprocess.run([NORN, *arguments], capture_output=True, timeout=120, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended


def query_command(query: str, *flags: str) -> subprocess.CompletedProcess[bytes]:
    return norn("query", query, f"--url=http://{ADDRESS}", f"--time={END}", *flags)


def check_libraries(table: Any, frame: Any, relation: Any) -> None:
    """Checks that all three libraries hold the result of QUERY."""
    for names in (table.column_names, frame.columns, relation.columns):
        check(names, COLUMNS)
    check(str(table.schema.field("time").type), "timestamp[ms, tz=UTC]")
    check(table.schema.field("label_value").metadata, {b"label": b"value"})
    table.validate(full=True)
    table = table.set_column(0, "time", table["time"].cast(pyarrow.int64()))
    check([tuple(row.values()) for row in table.to_pylist()], ROWS)
    check(frame.with_columns(polars.col("time").dt.epoch("ms")).rows(), ROWS)
    check(relation.select("* replace (epoch_ms(time) as time)").fetchall(), ROWS)


def check_stream(body: bytes) -> None:
    table = pyarrow.ipc.open_stream(body).read_all()
    check(table.schema.metadata[b"resultType"], b"matrix")
    check_libraries(table, polars.read_ipc_stream(body), SQL.from_arrow(table))


def check_the_first_lines_of_the_manual() -> None:
    page = (pathlib.Path(__file__).parents[2] / "docs/data-frames.md").read_text()
    code = page.split("```python\n")[1].split("```")[0]
    assert code.count("127.0.0.1:9090") == 1, code
    code = code.replace("up[1h]", f"many[1h] @ {END}")
    names: dict[str, Any] = {}
    exec(code.replace("127.0.0.1:9090", ADDRESS), names)  # noqa: S102
    check(names["frame"].select("number", "value").rows(), [(str(number), float(number)) for number in range(10)])


def check_several_batches() -> None:
    """Each batch replaces the dictionaries of the one before."""
    body = ask("query_range", query="many", start=str(RAW_MS // 1000), end=END, step="0.018")
    table = pyarrow.ipc.open_stream(body).read_all()
    assert table["zone"].num_chunks > 1
    parquet = query_command("many", "--range=3m", "--step=18ms", "--output=parquet").stdout
    pathlib.Path("many.parquet").write_bytes(parquet)
    expected = [(str(number), "z" if number == 9 else None, float(number), 10_001) for number in range(10)]
    for frame in (polars.read_ipc_stream(body), polars.from_arrow(table), polars.read_parquet(parquet)):
        check(sorted(frame.group_by("number", "zone", "value").len().rows()), expected)
    for relation in (SQL.from_arrow(table), SQL.read_parquet("many.parquet")):
        check(sorted(relation.aggregate("number, zone, value, count(*)").fetchall()), expected)


def check_query_command() -> None:
    check_stream(query_command(QUERY, "--output=arrow").stdout)
    file = "query.parquet"
    pathlib.Path(file).write_bytes(query_command(QUERY, "--output=parquet").stdout)
    check_libraries(pyarrow.parquet.read_table(file), polars.read_parquet(file), SQL.read_parquet(file))

    warned = query_command("quantile(2, many)", "--output=parquet")
    warnings = json.loads(polars.read_parquet_metadata(warned.stdout)["warnings"])
    assert "quantile value should be between 0 and 1" in warnings[0], warnings
    check(warned.stderr.decode().splitlines(), warnings)

    empty = query_command("lod", "--output=parquet")
    check(polars.read_parquet(empty.stdout).shape, (0, 2))
    assert b"Try: load" in empty.stderr, empty.stderr
    check(polars.read_ipc_stream(query_command("lod", "--output=arrow").stdout).shape, (0, 2))


def check_exports() -> None:
    # The first sample is on the border of a slot.
    slots = [(OLD_MS, 1.0, 300_000, 1, 1.0, 1.0, 1.0), (OLD_MS + 299_999, 4.0, 300_000, 2, 6.0, 2.0, 4.0)]
    raw = [(*row[:2], 0, None, None, None, None) for row in ROWS[2:5]]
    totals = "epoch_ms(time), value, resolution_ms, count, sum, min, max"

    table = SQL.read_parquet("json.parquet")
    check(table.columns, ["metric", "labels", "time", "value", "histogram", "resolution_ms", "count", "sum", "min", "max"])
    check([str(kind) for kind in table.types[:5]], ["VARCHAR", "JSON", "TIMESTAMP WITH TIME ZONE", "DOUBLE", "JSON"])
    check(table.filter("metric = 'load' and (labels->>'job') = 'a'").order("time").select(totals).fetchall(), slots + raw)
    check(table.filter("value is null").select("labels, histogram->>'sum'").fetchall(), [('{"cluster":"eu"}', "25.5")])
    check(polars.read_parquet("json.parquet").height, 18)

    flags = ["--objstore.dir=data/objects", "--layout=columns", '--match={__name__=~"latency|load"}', "--output=columns.parquet"]
    norn("export", "parquet", *flags)
    table = SQL.read_parquet("columns.parquet")
    check(table.columns, [*COLUMNS[:3], "resolution_ms", "count", "sum", "min", "max", *COLUMNS[3:]])
    check(table.filter("job = 'a'").order("time").select(totals).fetchall(), slots + raw)
    frame = polars.from_arrow(pyarrow.parquet.read_table("columns.parquet")).filter(resolution_ms=0)
    frame = frame.select(COLUMNS).with_columns(polars.col("time").dt.epoch("ms"))
    check(frame.sort("__name__", "job", "time").rows(), ROWS)


check_the_first_lines_of_the_manual()
check_stream(ask("query", query=QUERY, time=END))
check_several_batches()
check_query_command()
check_exports()
