"""Values without effect, and the stores of other clouds."""

import re
import unittest

from rendering import BUCKET, CHART, SPOKE, Release, Tree, preset


def list_unused(*layers: Tree) -> list[str]:
    return re.findall(r"WARNING: (\S+ has no effect .*)\.", Release(*layers).notes)


class UnusedValues(unittest.TestCase):
    def test_the_charts_own_files_have_none(self) -> None:
        modes = [
            [BUCKET],
            [BUCKET, preset("large")],
            [preset("minio")],
            [preset("single")],
            [preset("hub")],
            [preset("spoke"), SPOKE],
        ]
        for layers in modes:
            self.assertEqual(list_unused(preset("small"), preset("eks"), *layers), [], layers)

    def test_each_is_named_with_what_it_needs(self) -> None:
        shared = "without separateRoles, since all roles run in the ingester's pods"
        cases: list[tuple[Tree, str, Tree, str]] = [
            (BUCKET, "querier", {"replicas": 3}, shared),
            (BUCKET, "compactor", {"nodeSelector": {"a": "b"}}, shared),
            (BUCKET, "alertmanager", {"replicas": 3}, "without alertmanager.config or alertmanager.existingSecret"),
            (BUCKET, "standalone", {"extraArgs": {"log.level": "debug"}}, "in mode cluster"),
            (BUCKET, "ingester", {"minZones": 3}, "without ingester.zoneSpread DoNotSchedule"),
            (BUCKET, "seriesLimits", {"series": 10}, "without seriesLimits.label"),
            (BUCKET, "serviceAccount", {"scraperAnnotations": {"a": "b"}}, "without separateRoles"),
            (preset("single"), "querier", {"extraArgs": {"log.level": "debug"}}, "in mode single"),
            (preset("single"), "ingester", {"replicas": 6}, "in mode single"),
            (preset("hub"), "retention", {"raw": "1y"}, "in mode hub"),
        ]
        for base, section, values, reason in cases:
            self.assertEqual(list_unused(base, {section: values}), [f"{section}.{next(iter(values))} has no effect {reason}"])

    def test_a_default_that_is_spelled_out_is_not_named(self) -> None:
        self.assertEqual(list_unused(preset("single"), {"ingester": {"replicas": 3}, "querier": {"replicas": 2}}), [])

    def test_values_yaml_names_the_default_replicas(self) -> None:
        self.assertIn("[default: 3 ingesters, 1 compactor, and 2 of each other role]", (CHART / "values.yaml").read_text())
        release = Release(BUCKET, {"separateRoles": True, "alertmanager": {"existingSecret": "own"}})
        replicas = {name: one["spec"]["replicas"] for name, one in release.named("StatefulSet", "Deployment").items()}
        others = {f"norn-{role}": 2 for role in ("querier", "gateway", "scraper", "ruler", "alertmanager")}
        self.assertEqual(replicas, {"norn-ingester": 3, "norn-compactor": 1} | others)

    def test_one_that_has_an_effect_is_not_named(self) -> None:
        querier = {"querier": {"replicas": 3, "nodeSelector": {"a": "b"}}}
        self.assertEqual(list_unused(BUCKET, {"separateRoles": True}, querier), [])
        self.assertEqual(list_unused(preset("hub"), querier), [])
        self.assertEqual(list_unused(BUCKET, {"ingester": {"replicas": 6}, "querier": {"extraArgs": {"log.level": "debug"}}}), [])


class OtherClouds(unittest.TestCase):
    def test_azure_takes_a_secret_and_its_pods_ask_for_their_identity(self) -> None:
        release = Release({"objectStore": {"type": "AZURE", "configSecret": "thanos"}})
        for workload in (release.named("StatefulSet")["norn-ingester"], release.named("Job")["norn-doctor"]):
            self.assertEqual(workload["spec"]["template"]["metadata"]["labels"]["azure.workload.identity/use"], "true")
        self.assertEqual(release.mounts("norn-ingester")["/etc/norn/objstore"]["secret"]["secretName"], "thanos")

    def test_the_doctor_tries_again_while_an_identity_may_be_on_its_way(self) -> None:
        jobs = Release(BUCKET).named("Job")
        self.assertEqual([jobs[name]["spec"]["backoffLimit"] for name in ("norn-preflight", "norn-doctor")], [0, 2])
