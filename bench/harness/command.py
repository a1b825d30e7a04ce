"""The flags that the benchmarks share, and their tables."""

import argparse
import os
from collections.abc import Iterable, Mapping, Sequence


def parser_of(description: str | None, *programs: str) -> argparse.ArgumentParser:
    """Returns a parser with --port, and a flag for each of the programs `norn`, `promload` and `peers` that is named."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    port = int(os.environ.get("BENCH_PORT", "26000"))
    parser.add_argument("--port", type=int, default=port, help="servers take free ports of 127.0.0.1 from this one on")
    for program in programs:
        if program == "peers":
            parser.add_argument("--peers", type=os.path.abspath, default="/usr/bin", help="the directory of the peers' programs")
        else:
            parser.add_argument(f"--{program}", type=os.path.abspath, default=f"target/dist/{program}")
    return parser


def cell(value: object) -> str:
    if isinstance(value, float):
        return f"{value:,.{0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2}f}"
    return f"{value:,}" if type(value) is int else str(value).replace("|", "\\|")


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(cell, cells)), "|", flush=True)


def print_head(*titles: str) -> None:
    print()
    print_row(*titles)
    print("|---" * len(titles) + "|")


def print_columns(title: str, names: Iterable[str], columns: Sequence[Mapping[str, object]]) -> None:
    """Prints a column for each measurement, with a row for each of their keys."""
    print_head(title, *names)
    for key in {key: None for column in columns for key in column}:
        print_row(key, *(column.get(key, "") for column in columns))
