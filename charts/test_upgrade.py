"""Upgrades from the packaged chart of the last release. A template answers `lookup` in place of the API server; scenarios.py asks a real one."""

import json
import re
import shutil
import tempfile
import unittest
from pathlib import Path

import yaml  # type: ignore[import-untyped, unused-ignore]
from rendering import BUCKET, CHART, LAST_CHART, RELEASED, SPOKE, Release, Tree, merged, parse_values, preset, read, read_commands

# Finds the kind and the name of a lookup.
LOOKUP = re.compile(r'lookup "[\w/]+" "(\w+)" \S+ ("[\w-]*"|[$.]\w+|\((?:[^()]|\([^()]*\))*\))')
KNOWN_NAMES = {"Namespace": "kube-system", "ServiceAccount": "default", "PersistentVolumeClaim": "data-norn-minio-0"}
ROLES = ("ingester", "querier", "gateway", "compactor", "scraper", "ruler")
REUSED_DEFAULTS = RELEASED / "reused-defaults.yaml"
UNITS = {"": 1, "m": 0.001, "Mi": 2**20, "Gi": 2**30}


def parse_quantity(quantity: object) -> float:
    unit = str(quantity).lstrip("0123456789.")
    return float(str(quantity).removesuffix(unit)) * UNITS[unit]


def immutable(release: Release) -> Tree:
    fields = {}
    for one in release.objects:
        if one["kind"] in ("StatefulSet", "Deployment", "Service", "RoleBinding", "ClusterRoleBinding"):
            spec = one.get("spec", one)
            claims = [(claim["metadata"], claim["spec"]) for claim in spec.get("volumeClaimTemplates", [])]
            keys = ("selector", "serviceName", "podManagementPolicy", "clusterIP", "roleRef")
            fields[f"{one['kind']} {one['metadata']['name']}"] = [claims, *map(spec.get, keys)]
    return fields


def list_memory(release: Release, kind: str, workload: str = "norn-ingester") -> Tree:
    return {one["name"]: one["resources"][kind]["memory"] for one in release.pod(workload)["containers"]}


def known_object(kind: str) -> Tree:
    return {"kind": kind, "metadata": {"name": KNOWN_NAMES[kind]}}


def orphan_pods(release: Release) -> list[Tree]:
    """Returns what a cluster has after the sets were deleted with --cascade=orphan."""
    pods = [
        {"kind": "Pod", "metadata": {"name": f"{name}-1"}, "spec": release.pod(name)} for name in release.named("StatefulSet")
    ]
    return [known_object("Namespace"), *pods, *release.named("Service").values()]


class Upgrade(unittest.TestCase):
    def setUp(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.unpack_archive(LAST_CHART, directory)
        self.old = directory / "norn"
        self.forbidden: list[str] = []
        self.new = directory / "new"
        shutil.copytree(CHART, self.new)
        for template in self.new.glob("templates/*.tpl"):
            template.write_text(LOOKUP.sub(r'include "test.lookup" (print "\1/" \2) | fromJson', template.read_text()))

    def render_beside(self, installed: list[Tree], *layers: Tree) -> Release:
        """Renders the chart for a cluster that has these objects. A lookup of a kind in `forbidden` fails."""
        cases = "".join(
            f'{{{{ else if eq . "{one["kind"]}/{one["metadata"]["name"]}" }}}}{{{{ {json.dumps(json.dumps(one))} }}}}'
            for one in installed
        )
        cases += "".join(f'{{{{ else if hasPrefix "{kind}/" . }}}}{{{{ fail "forbidden" }}}}' for kind in self.forbidden)
        answers = '{{ define "test.lookup" }}{{ if false }}' + cases + "{{ else }}{}{{ end }}{{ end }}"
        (self.new / "templates/_lookup.tpl").write_text(answers)
        return Release(*layers, chart=self.new)

    def upgrade(self, installed: Release, *layers: Tree) -> Release:
        return self.render_beside(list(installed.named("StatefulSet").values()), *layers)

    def install(self, kinds: list[str], *layers: Tree) -> Release:
        """Installs into a cluster without sets, in which a lookup finds objects of these kinds."""
        return self.render_beside([known_object(kind) for kind in kinds], *layers)

    def reuse_defaults(self) -> None:
        """Gives both charts the oldest defaults that --reuse-values can have passed on."""
        for chart in (self.old, self.new):
            shutil.copy(REUSED_DEFAULTS, chart / "values.yaml")

    def assert_applies(self, before: Release, after: Release) -> None:
        for name, fields in immutable(before).items():
            self.assertEqual(immutable(after)[name], fields, name)

    def test_the_new_files_of_values_change_nothing_immutable(self) -> None:
        for names in ([], ["eks"], ["eks", "large", "minio"]):
            before = Release(BUCKET, *(preset(name, self.old) for name in names), chart=self.old)
            self.assert_applies(before, self.upgrade(before, BUCKET, *map(preset, names)))

    def test_the_values_of_the_last_release_change_nothing_immutable_and_no_setting(self) -> None:
        shutil.copy(self.old / "values.yaml", self.new)
        for names in ([], ["eks"], ["eks", "large", "minio"]):
            values = [BUCKET, *(preset(name, self.old) for name in names)]
            before = Release(*values, chart=self.old)
            after = self.upgrade(before, *values)
            self.assert_applies(before, after)
            self.assertEqual(after.file("objstore.yml"), before.file("objstore.yml"))
            # In the last release, usage was off without the key.
            self.assertEqual(after.file("norn.yml"), merged({"norn": {"usage": False}}, before.file("norn.yml")))

    def test_a_default_request_gives_way_to_a_lower_limit(self) -> None:
        cases: list[tuple[Tree, Tree]] = [
            ({"cpu": "100m", "memory": "384Mi"}, {"cpu": "100m", "memory": "384Mi"}),
            ({"cpu": 0.1, "memory": "520M"}, {"cpu": 0.1, "memory": "520M"}),
            ({"cpu": 1, "memory": 400_000_000}, {"cpu": "150m", "memory": 400_000_000}),
            ({"memory": "0.75Gi"}, {"cpu": "150m", "memory": "0.75Gi"}),
        ]
        for limits, requests in cases:
            pod = self.install(["Namespace"], BUCKET, {"scraper": {"resources": {"limits": limits}}}).pod("norn-ingester")
            scraper = next(one for one in pod["containers"] if one["name"] == "scraper")
            self.assertEqual(scraper["resources"]["requests"], requests)
            self.assertEqual(scraper["resizePolicy"], [{"resourceName": "memory", "restartPolicy": "RestartContainer"}])

    def test_the_request_of_the_store_gives_way_to_a_lower_limit(self) -> None:
        release = Release(preset("minio"), {"minio": {"resources": {"limits": {"memory": "200Mi"}}}})
        self.assertEqual(list_memory(release, "requests", "norn-minio"), {"minio": "200Mi"})

    def test_containers_request_their_limits_under_every_tool(self) -> None:
        old_keys = {"memoryRequests": read(self.old / "values.yaml")["memoryRequests"]}
        for name, values in (("eks", BUCKET), ("large", BUCKET), ("single", {}), ("spoke", SPOKE)):
            before = Release(preset(name, self.old), values, chart=self.old)
            with_old_values = Release(old_keys, preset(name, self.old), values)
            self.assertIn("memoryRequests.fallback has no effect", with_old_values.notes)
            for release in (Release(preset(name), values), self.upgrade(before, preset(name), values), with_old_values):
                self.assertNotIn("request less memory", release.notes)
                for planned in release.planned()["PODS"]:
                    workload = f"norn-{planned['component']}"
                    limits = list_memory(release, "limits", workload)
                    self.assertEqual(list_memory(release, "requests", workload), limits, name)
                    self.assertEqual(planned["memoryBytes"], sum(map(parse_quantity, limits.values())), name)

    def test_a_lower_request_counts_and_gets_a_warning(self) -> None:
        release = Release(BUCKET, {"ingester": {"resources": {"requests": {"memory": "2Gi"}}}})
        self.assertEqual(release.planned()["PODS"], [{"component": "ingester", "memoryBytes": 9.5 * 2**30}])
        self.assertIn("--set ingester.resources.requests.memory=4Gi", release.notes)

    def test_helm_and_other_tools_render_the_same_pods_and_files(self) -> None:
        for layers in ([BUCKET, preset("eks"), preset("large")], [preset("minio")], [preset("single")], [SPOKE]):
            rendered = Release(*layers)
            installed = [known_object("Namespace"), *rendered.named("StatefulSet", "Deployment").values()]
            for release in (self.install(["Namespace"], *layers), self.render_beside(installed, *layers)):
                for kind in ("StatefulSet", "Deployment", "ConfigMap"):
                    self.assertEqual(release.named(kind), rendered.named(kind))

    def test_helm_keeps_the_names_of_hooks(self) -> None:
        hooks = self.install(["Namespace"], BUCKET).named("Job", "Pod")
        self.assertEqual([one["metadata"]["name"] for one in hooks.values()], list(hooks))

    def test_helm_warns_of_a_name_that_other_tools_would_shorten(self) -> None:
        values = BUCKET | {"fullnameOverride": "n" * 45}
        (installed,) = Release(values).named("StatefulSet").values()
        self.assertNotIn("empty set", self.render_beside([installed], values).notes)
        installed |= {"metadata": {"name": "n" * 45 + "-ingester"}, "status": {"replicas": 3}}
        after = self.render_beside([installed], values)
        self.assertEqual(list(after.named("StatefulSet")), [installed["metadata"]["name"]])
        self.assertIn("would create a new, empty set", after.notes)

    def test_the_manuals_steps_enlarge_the_volumes(self) -> None:
        before = Release(BUCKET, chart=self.old)
        steps = read_commands("kubernetes/operate.md", "Larger volumes")
        self.assertIn(re.findall(r"delete statefulset (\S+) --cascade=orphan", steps)[0], before.named("StatefulSet"))
        after = self.render_beside(orphan_pods(before), BUCKET, parse_values(steps))
        self.assertEqual(after.pod("norn-ingester"), self.upgrade(before, BUCKET).pod("norn-ingester"))
        (claim,) = after.named("StatefulSet")["norn-ingester"]["spec"]["volumeClaimTemplates"]
        self.assertIn(f"pvc {claim['metadata']['name']}-norn-ingester-$pod", steps)
        self.assertIn(json.dumps(claim["spec"]["resources"]), steps)

    def test_the_standbys_commands_leave_nothing_of_the_other_role(self) -> None:
        page = (CHART.parent.parent / "docs/operations/standby.md").read_text()
        blocks = re.findall(r"(?ms)^( *# values.yaml[^\n]* as ([\w.-]+).*?)^ *```", page)
        files = {name: yaml.safe_load(text) for text, name in blocks} | {"common.yaml": BUCKET}
        found = []
        for command in re.findall(r"(?m)^ +(helm upgrade .*)", page):
            self.assertIn(" --reset-values ", command)
            release = Release(*(files[name] for name in re.findall(r"-f (\S+)", command)), parse_values(command))
            config = release.file("prometheus.yml", "norn-prometheus")
            has_rules = "rule_selector" in release.file("norn.yml")["norn"]["operator"]
            drops = "push_relabel_configs" in config.get("norn", {})
            found.append((has_rules, bool(config.get("remote_write")), drops))
        self.assertEqual(found, [(False, False, False), (True, True, False), (True, False, False), (False, False, True)])

    def test_only_the_small_values_fit_a_node_of_8_gib(self) -> None:
        (pod,) = self.install(["Namespace"], BUCKET).planned()["PODS"]
        self.assertEqual(pod, {"component": "ingester", "memoryBytes": 11.5 * 2**30})
        routing = {"alertmanager": {"config": {"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}}}
        (pod,) = self.install(["Namespace"], BUCKET, preset("small"), routing).planned()["PODS"]
        self.assertLessEqual(pod["memoryBytes"], 6_920_000 * 2**10)
        self.assertEqual(preset("small", CHART.parent / "norn-stack"), {"norn": preset("small")})

    def test_helm_needs_no_right_to_nodes_or_pods(self) -> None:
        self.forbidden = ["Node", "Pod"]
        for values in (BUCKET, preset("hub"), preset("single"), SPOKE):
            self.upgrade(self.install(["Namespace"], values), values)

    def test_the_own_keys_of_a_role_win(self) -> None:
        own = {"gateway": {"extraEnv": [{"name": "AWS_ACCESS_KEY_ID", "value": "reader"}]}}
        containers = Release(BUCKET, own, {"objectStore": {"existingSecret": "keys"}}).pod("norn-ingester")["containers"]
        self.assertEqual({one["name"] for one in containers if "NORN_AWS_KEYS_DIR" in str(one["env"])}, {"ingester", "compactor"})

    def test_limits_as_low_as_the_requests_of_a_release_stay_valid(self) -> None:
        for defaults in map(read, (REUSED_DEFAULTS, self.old / "values.yaml")):
            limits = {role: defaults[role]["resources"]["requests"] for role in ROLES}
            release = Release(BUCKET, {role: {"resources": {"limits": limits[role]}} for role in ROLES})
            pods = map(release.pod, release.named("StatefulSet", "Deployment"))
            resources = {one["name"]: one["resources"] for pod in pods for one in pod["containers"]}
            for role in ROLES:
                for name, limit in limits[role].items():
                    request = resources[role]["requests"][name]
                    self.assertLessEqual(parse_quantity(request), parse_quantity(limit), role)

    def test_only_the_large_values_let_pushes_wait(self) -> None:
        flag = "--enable-feature=join-pushes"
        self.assertNotIn(flag, Release(BUCKET).args("norn-ingester"))
        self.assertIn(flag, Release(BUCKET, preset("large")).args("norn-ingester"))

    def test_reused_values_lack_the_new_defaults(self) -> None:
        self.reuse_defaults()
        for values in (BUCKET, preset("minio", self.old), read(CHART / "ci/all-values.yaml")):
            before = Release(values, chart=self.old)
            after = self.upgrade(before, values)
            self.assert_applies(before, after)
            self.assertIn("--warn-only=zones,clusters", " ".join(after.args("norn-preflight")))
            for name in ("norn.yml", "objstore.yml"):
                self.assertEqual(after.file(name), before.file(name))

    def test_a_new_installation_keeps_its_rules_and_volumes(self) -> None:
        before = Release(BUCKET, preset("eks"))
        self.assertNotIn("cascade=orphan", self.upgrade(before, BUCKET, preset("eks")).notes)
        after = self.upgrade(before, BUCKET, preset("eks"), {"ingester": {"persistentVolume": {"size": "200Gi"}}})
        self.assertEqual(after.named("StatefulSet"), before.named("StatefulSet"))
        self.assertRegex(after.notes, "(?s)50Gi.*instead of.*200Gi.*cascade=orphan")

    def test_risky_values_only_warn(self) -> None:
        self.assertRegex(Release(BUCKET).notes, "(?s)WARNING: image.repository.*WARNING: objectStore.region")
        safe = {"image": {"repository": "a/norn"}, "objectStore": {"region": "a"}}
        self.assertNotIn("WARNING", self.install(["Namespace"], BUCKET, safe).notes)

    def test_a_withdrawn_image_of_minio_is_named_with_its_remedy(self) -> None:
        self.assertNotIn("withdrawn", Release(preset("minio")).notes)
        self.reuse_defaults()
        reused = self.upgrade(Release(preset("minio", self.old), chart=self.old), preset("minio", self.old))
        self.assertRegex(reused.notes, "withdrawn quay.io/minio/minio.*Set minio.image")

    def test_blocks_get_half_of_a_new_store(self) -> None:
        cases: list[tuple[Tree, list[str], str | None]] = [
            ({}, [f"{10 << 30}B"], None),
            ({"mode": "single"}, [f"{10 << 30}B"], None),
            ({"minio": {"size": "1.5T"}}, ["750000000000B"], None),
            ({"minio": {"size": 8_000_000_000}}, ["4000000000B"], None),
            ({"retention": {"size": "10Gi"}}, [f"{10 << 30}B"], "10GiB"),
            ({"minio": {"enabled": False}}, [], None),
        ]
        for values, initial, own in cases:
            release = Release(preset("minio"), values)
            containers = [one for name in release.named("StatefulSet", "Deployment") for one in release.pod(name)["containers"]]
            variables = [variable for one in containers for variable in one.get("env", [])]
            self.assertEqual([one["value"] for one in variables if one["name"] == "NORN_INITIAL_RETENTION_SIZE"], initial)
            self.assertEqual(release.file("norn.yml")["norn"]["storage"].get("retention_size"), own)
