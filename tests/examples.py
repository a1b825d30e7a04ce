#!/usr/bin/env python3
"""Checks the manual's examples and reference tables against the program, without starting a server.

usage: tests/examples.py NORN

Rust tests cover the rest: configuration keys and their defaults, flags, routes, the page of metrics, and links.
"""

import functools
import re
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Iterator
from pathlib import Path

TREE = Path(__file__).resolve().parent.parent
PAGES = [TREE / "README.md", *sorted((TREE / "docs").rglob("*.md"))]
HUNG_SECONDS = 120

# An example is recognised by one of its top-level keys. The others are files of other programs.
CHECKS = {
    ("norn", "global", "scrape_configs", "rule_files", "alerting", "remote_write", "remote_read", "tracing"): "config",
    ("groups",): "rules",
    ("route", "receivers"): "alertmanager-config",
}


def norn(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.argv[1], *arguments], capture_output=True, text=True, timeout=HUNG_SECONDS, check=False)


def yaml_blocks(text: str) -> list[str]:
    return [textwrap.dedent(block) for block in re.findall(r"(?ms)^ *```yaml\n(.*?)^ *```", text)]


def top_level_keys(text: str) -> set[str]:
    return set(re.findall(r"(?m)^(\w+):", text))


def example_error(example: str, folder: Path) -> str | None:
    """Returns what is wrong with an example, an empty text if nothing is, and None if it is no file of Norn."""
    keys = top_level_keys(example)
    if example.startswith("# values.yaml"):
        unknown = keys - top_level_keys((TREE / "charts/norn/values.yaml").read_text())
        return f"the chart has no values {sorted(unknown)}" if unknown else ""
    file = folder / "example.yml"
    file.write_text(example)
    if "grants" in keys:
        (folder / "norn.yml").write_text("norn: {access_file: example.yml}")
        checked = norn("check", "config", str(folder / "norn.yml"))
    else:
        kind = next((kind for known, kind in CHECKS.items() if keys.intersection(known)), None)
        if kind is None:
            return None
        checked = norn("check", kind, str(file), *(["--syntax-only"] if kind == "config" else []))
    return checked.stdout + checked.stderr if checked.returncode else ""


def invalid_examples() -> Iterator[str]:
    checked = 0
    with tempfile.TemporaryDirectory() as folder:
        for page in PAGES:
            for example in yaml_blocks(page.read_text()):
                error = example_error(example, Path(folder))
                checked += error is not None
                if error:
                    yield f"{page}:\n{example}{error}"
    assert checked, "the manual has examples"
    print(f"checked {checked} examples of configuration")


@functools.cache
def help_text(words: tuple[str, ...]) -> str:
    return norn(*words, "--help").stdout


def unknown_commands() -> Iterator[str]:
    """Finds commands in code blocks whose subcommand or flags the program does not have."""
    for page in PAGES:
        for command in re.findall(r"(?m)^(?: {4,}(?:\$ )?|\$ )(?:kubectl .* -- /)?norn ([^#\n]*)", page.read_text()):
            words: tuple[str, ...] = ()
            for word in command.split():
                if re.search(rf"(?m)^  {re.escape(word)} ", help_text(words).partition("Commands:")[2].partition("\n\n")[0]):
                    words += (word,)
                else:
                    break
            if not words or re.search(r"(?m)^Usage: .* <COMMAND>", help_text(words)):
                yield f"{page}: unknown command: norn {command}"
            for flag in re.findall(r"(?<= )--[\w.-]+", command):
                if not re.search(rf"{re.escape(flag)}(?![\w.-])", help_text(words)):
                    yield f"{page}: norn {' '.join(words)} has no flag {flag}"


def first_cells(page: str, header: str) -> set[str]:
    """Returns the names in the first column of the table with this header."""
    table = (TREE / "docs" / page).read_text().split(f"\n| {header} |")[1].split("\n\n")[0]
    return {name for cell in re.findall(r"(?m)^\| (.*?) \|", table) for name in re.findall(r"`(.*?)`", cell)}


def wrong_feature_flags() -> Iterator[str]:
    source = (TREE / "crates/program/server/src/features.rs").read_text()
    constants = dict(re.findall(r'const (\w+): &str = "(.*)";', source))
    lists = dict(re.findall(r"(?s)const (\w+): \[&str; \d+\] = \[(.*?)\];", source))
    effective = {constants[name] for name in re.findall(r"\w+", lists["EFFECTIVE"])}
    for name in effective ^ first_cells("prometheus.md", "option"):
        yield f"docs/prometheus.md and features.rs disagree on whether {name} has an effect"
    for name in first_cells("prometheus.md", "other options") - set(re.findall(r'"(.*)"', lists["WITHOUT_EFFECT"])):
        yield f"docs/prometheus.md lists {name} as accepted without effect, and features.rs does not"


def wrong_limits() -> Iterator[str]:
    """Compares the defaults in limits.md with the flags and keys that change them, whose pages Rust tests check."""
    flags, keys = (TREE / "docs/flags.md").read_text(), (TREE / "docs/configuration.md").read_text()
    defaults = dict(re.findall(r"(?m)^\| `(--[\w.-]+)[^\n]*?\[default: ([^\]]*)\]", flags.split("\n## Tools")[0]))
    defaults |= dict(re.findall(r"(?m)^\| `(norn\.[\w.]+)` \| (.*?) \|", keys))
    rows = re.findall(r"(?m)^\| `((?:--|norn\.)[\w.-]+)`.*? \| (.*?) \|", (TREE / "docs/limits.md").read_text())
    assert rows, "limits.md has limits that can be changed"
    for name, stated in rows:
        amount = defaults.get(name, "missing").strip("`").split()[0]
        if stated.split()[0].replace(",", "") != amount:
            yield f"docs/limits.md gives {name} the default {stated!r}, and the program {defaults.get(name)!r}"


def main() -> None:
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    errors = [*invalid_examples(), *unknown_commands(), *wrong_feature_flags(), *wrong_limits()]
    if errors:
        raise SystemExit("\n".join(errors))


if __name__ == "__main__":
    main()
