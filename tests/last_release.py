#!/usr/bin/env python3
"""Runs the last release's own tests of its manual and its chart against today's binary and chart.

usage: tests/last_release.py NORN COMMIT [SUITE...]

Today's tests change with the product, so they miss a change that makes users change too. Those of COMMIT do what its users do.
Any failure is a break, unless CORRECTIONS lists it as a wrong result. Needs git, and what the stages `tour`, `chart` and
`standby` need.
"""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from harness.processes import Lab, Processes

TREE = Path(__file__).resolve().parent.parent
# Each is a script and its arguments after NORN.
MANUAL_SUITES = {
    "examples": ["tests/examples.py"],
    "tour": ["tests/tour.py"],
    "procedures": ["tests/procedures.py"],
    "standby": ["tests/standby.py"],
}
CHART_SUITES = {"chart": ["charts/test.py"], "stack": ["charts/stack_test.py", "--without-upstream"]}
# The chart's tests check that it has the version, the dashboard and the runbooks of its tree.
CHART_COMPANIONS = ["Cargo.toml", "docs/grafana", "docs/runbooks"]


class Correction(NamedTuple):
    """An expectation of the last release that was a wrong result. The rest of its test still runs."""

    file: str
    wrong: str
    right: str
    reason: str


# Only for wrong results, which CHANGELOG.md names too. A release empties this list.
LOW_REQUESTS = "pods that request less memory than they may use can be evicted"
SAME_FILES = """
            for name in ("norn.yml", "objstore.yml"):
                self.assertEqual({after}, before.file(name))"""
CORRECTIONS = [
    Correction(
        "charts/rendering.py",
        '{one["metadata"]["name"]: one for one in self.objects',
        '{re.sub(r"-[0-9a-f]{5}$", "", one["metadata"]["name"]): one for one in self.objects',
        "kubectl cannot apply a changed Job under its old name",
    ),
    Correction(
        "charts/stack_test.py",
        'specs(objects, "Job")["norn-preflight"]',
        'specs(objects, "Job")',
        "kubectl cannot apply a changed Job under its old name",
    ),
    Correction("charts/local_pods.py", 'one["stringData"]', 'one.get("stringData", {})', "only Helm showed the chart's warnings"),
    Correction("charts/test_modes.py", '["512Mi"]', '["1536Mi"]', LOW_REQUESTS),
    Correction(
        "charts/test_upgrade.py",
        'list_memory(before, "requests", workload)',
        'list_memory(after, "limits", workload)',
        LOW_REQUESTS,
    ),
    Correction(
        "charts/test_upgrade.py", "def test_installed_pods_request_more", "def skip_installed_pods_request_more", LOW_REQUESTS
    ),
    Correction("charts/test_upgrade.py", 'assertIn("ingester (2Gi before)"', 'assertNotIn("request less memory"', LOW_REQUESTS),
    Correction(
        "charts/test_upgrade.py",
        "def test_placed_ingesters_get",
        "def skip_placed_ingesters_get",
        "the placement depended on the tool",
    ),
    Correction(
        "charts/test_upgrade.py",
        '["retention_size"], "0B")',
        '.get("retention_size"), None)',
        "a size limit outlasted its setting",
    ),
    *(
        Correction(
            "charts/test_upgrade.py", f"def test_{name}", f"def skip_{name}", "the size limit of MinIO depended on the tool"
        )
        for name in ("the_size_limit_of_the_store_follows", "blocks_get_half", "a_store_without_a_size_limit")
    ),
    Correction(
        "charts/test_upgrade.py",
        "def test_a_pinned_image_gets_no_command",
        "def skip_a_pinned_image_gets_no_command",
        "an image before 0.9.0 cannot run beside this release",
    ),
    Correction(
        "charts/test_modes.py",
        '"https://a/ui/"}}, "ingress": {"enabled": True}}',
        '"https://a/ui/"}}, "ingress": {"enabled": True, "proxyAuthenticates": True}}',
        "an ingress published a Norn without credentials",
    ),
    Correction(
        "charts/test_hooks.py",
        '["norn-preflight"]["rules"], ',
        '["norn-preflight"]["rules"][:1], ',
        "the preflight refused a revert",
    ),
    *(
        Correction(
            "charts/test_upgrade.py",
            line_before + SAME_FILES.format(after="after.file(name)"),
            line_before + SAME_FILES.format(after='yaml.safe_load(yaml.dump(after.file(name)).replace("  usage: false\\n", ""))'),
            "usage stays off for old values, which now takes its key",
        )
        for line_before in ("self.assert_applies(before, after)", '" ".join(after.args("norn-preflight")))')
    ),
    Correction(
        "charts/test_readiness.py",
        '6}}).named("Role")["norn-ingester"]',
        '6}}).named("Role")["norn-pods"]',
        "scrapers sent a token that could delete pods",
    ),
    Correction(
        "charts/test_modes.py",
        'assertIn("emptyDir", release.mounts("norn-standalone")["/data"])',
        'assertIn("persistentVolumeClaim", release.mounts("norn-standalone")["/data"])',
        "a spoke lost its backlog with its pod",
    ),
    Correction(
        "charts/test.py",
        '!= ["/etc/norn/secrets/stored"]',
        '!= ["/etc/norn/secrets/stored", "/etc/norn/secrets/queued"]',
        "a queue in memory lost samples",
    ),
    Correction(
        "charts/test_platform.py",
        '"terminationGracePeriodSeconds"], 420',
        '"terminationGracePeriodSeconds"], 3600',
        "a restart beside a down ingester stopped writes",
    ),
]


def replace_with_todays(tree: Path, name: str) -> None:
    if (TREE / name).is_dir():
        shutil.rmtree(tree / name)
        shutil.copytree(TREE / name, tree / name)
    else:
        shutil.copy(TREE / name, tree / name)


def unpack(commit: str, tree: Path) -> None:
    """Writes the files of a release, with today's charts and the corrections."""
    tree.mkdir()
    archive = subprocess.run(["git", "-C", TREE, "archive", commit], stdout=subprocess.PIPE, check=True)
    subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
    # These stand for the values that users have written.
    values = {file: file.read_bytes() for file in tree.glob("charts/*/ci/*")}
    for chart in ("charts/norn", "charts/norn-stack"):
        replace_with_todays(tree, chart)
    for file, content in values.items():
        file.write_bytes(content)
    for name, wrong, right, reason in CORRECTIONS:
        text = (tree / name).read_text()
        if text.count(wrong) != 1:
            raise SystemExit(f"{name} of {commit} does not have this once, so remove the correction ({reason}):\n{wrong}")
        (tree / name).write_text(text.replace(wrong, right))


def main() -> None:
    suites = MANUAL_SUITES | CHART_SUITES
    names = sys.argv[3:] or list(suites)
    if len(sys.argv) < 3 or not suites.keys() >= set(names):
        raise SystemExit(__doc__)
    norn, commit = str(Path(sys.argv[1]).resolve(strict=True)), sys.argv[2]
    with Lab() as lab:
        manual, chart = lab.home / "manual", lab.home / "chart"
        unpack(commit, manual)
        unpack(commit, chart)
        for name in CHART_COMPANIONS:
            replace_with_todays(chart, name)
        runs = Processes(lab, "suites")
        # Each stops its own servers.
        lab.callback(runs.stop, how=signal.SIGTERM)
        # They mostly wait, so they run side by side.
        for name in names:
            tree = chart if name in CHART_SUITES else manual
            script, *arguments = suites[name]
            variables = {**os.environ, "PYTHONPATH": f"{tree}/bench:{tree}/tests"}
            runs.spawn(name, [sys.executable, str(tree / script), norn, *arguments], variables)
        failed = [name for name in names if runs.running[name].wait()]
        for name in failed:
            print(f"--- {name}\n{runs.log(name)}")
    for correction in CORRECTIONS:
        print(f"corrected in {correction.file}: {correction.reason}")
    print(f"passed: {', '.join(name for name in names if name not in failed) or 'none'}")
    if failed:
        raise SystemExit(f"what worked with {commit} fails now: {', '.join(failed)}")


if __name__ == "__main__":
    main()
