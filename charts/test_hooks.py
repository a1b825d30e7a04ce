"""Hooks, tests and the recovery Job."""

import unittest

from rendering import BUCKET, CHART, LAST_CHART, SPOKE, Release, Tree, parse_values, preset, read, read_commands


class Hooks(unittest.TestCase):
    def test_preflight_needs_nothing_that_is_installed_after_it(self) -> None:
        for values in (read(CHART / "ci/all-values.yaml"), preset("single"), preset("hub"), SPOKE):
            release = Release(values)
            early = {
                (one["kind"], one["metadata"]["name"])
                for one in release.objects
                if one["metadata"].get("annotations", {}).get("helm.sh/hook-weight") == "-10"
            }
            pod = release.pod("norn-preflight")
            self.assertIn(("ServiceAccount", pod["serviceAccountName"]), early)
            self.assertNotIn("envFrom", pod["containers"][0])
            for volume in pod["volumes"]:
                if "configMap" in volume:
                    self.assertIn(("ConfigMap", volume["configMap"]["name"]), early)
                elif not volume["secret"].get("optional"):
                    self.assertIn(("Secret", volume["secret"]["secretName"]), early)
            self.assertEqual(release.file("norn.yml", "norn-preflight"), release.file("norn.yml"))

    def test_rule_files_are_named_since_their_volume_has_directories_too(self) -> None:
        release = Release(BUCKET, {"ruleFiles": {"a.yml": {"groups": []}, "b": {"groups": []}}})
        config = release.file("prometheus.yml", "norn-preflight-prometheus")
        self.assertEqual(config["rule_files"], ["/etc/norn/rules/a.yml", "/etc/norn/rules/b", "/etc/norn/config/spokes.yml"])

    def test_a_class_is_checked_once_it_should_exist(self) -> None:
        for create in (False, True):
            release = Release(BUCKET, preset("eks"), {"storageClass": {"create": create}})
            checked = ["--kubernetes.storage-class=gp3" in release.args(job) for job in ("norn-preflight", "norn-doctor")]
            self.assertEqual(checked, [not create, create])

    def test_zones_of_spot_nodes_do_not_count(self) -> None:
        selector = "eks.amazonaws.com/capacityType notin (SPOT),karpenter.sh/capacity-type notin (spot)"
        self.assertIn(f"--kubernetes.node-selector={selector}", Release(BUCKET, preset("eks")).args("norn-preflight"))

    def test_a_check_only_warns_without_the_files_of_its_role(self) -> None:
        release = Release(BUCKET, {"ingester": {"extraVolumeMounts": [{"name": "ca", "mountPath": "/ca"}]}})
        self.assertIn("--warn-only=zones,clusters,bucket,replicas", release.args("norn-doctor"))

    def test_a_dead_ingester_blocks_a_restart_unless_that_is_allowed(self) -> None:
        release = Release(BUCKET)
        metadata = release.named("StatefulSet")["norn-ingester"]["metadata"]
        expected = {"namespace": "monitoring", "name": "norn-ingester", "replicas": 3}
        self.assertEqual(
            release.planned()["INGESTERS"], expected | {"templateHash": metadata["annotations"]["norn/pod-template"]}
        )
        own_set, revisions = release.named("Role")["norn-preflight"]["rules"]
        self.assertEqual(own_set, release.named("Role")["norn-ingester"]["rules"][0])
        self.assertEqual((revisions["resources"], revisions["verbs"]), (["controllerrevisions"], ["get"]))
        self.assertIn("--warn-only=zones,clusters", release.args("norn-test-doctor"))
        self.assertIn("--warn-only=zones,clusters,replicas", release.args("norn-doctor"))
        allowed = Release(BUCKET, {"doctor": {"allowDegraded": True}})
        self.assertIn("WARNING: doctor.allowDegraded", allowed.notes)
        for lenient in (allowed, Release(BUCKET, {"doctor": {"warnOnly": ["zones", "clusters", "replicas"]}})):
            self.assertNotIn("INGESTERS", lenient.planned())
            self.assertIn("--warn-only=zones,clusters,replicas", lenient.args("norn-preflight"))

    def test_the_hash_changes_exactly_when_the_ingesters_restart(self) -> None:
        def with_receiver(name: str) -> Tree:
            return {"alertmanager": {"config": {"route": {"receiver": name}, "receivers": [{"name": name}]}}}

        before = Release(BUCKET, with_receiver("day"))
        cases: list[tuple[Tree, bool]] = [
            (with_receiver("night"), False),
            ({"prometheusConfig": {"global": {"scrape_interval": "1m"}}}, False),
            ({"image": {"tag": "other"}}, True),
            ({"ruler": {"extraArgs": {"log.level": "debug"}}}, True),
        ]
        for values, restarts in cases:
            both = [before, Release(BUCKET, with_receiver("day"), values)]
            old, new = (release.named("StatefulSet")["norn-ingester"]["spec"]["template"] for release in both)
            self.assertEqual(old != new, restarts, values)
            self.assertEqual(both[0].planned()["INGESTERS"] != both[1].planned()["INGESTERS"], restarts, values)

    def test_the_preflight_has_the_flags_of_the_last_release_whatever_the_tag(self) -> None:
        released = Release(BUCKET, chart=LAST_CHART).args("norn-preflight")
        for tag in ("", "0.9.0", "a7d8435f"):
            self.assertEqual(Release(BUCKET, {"image": {"tag": tag}}).args("norn-preflight"), released)

    def test_the_coming_image_asks_the_running_cluster_before_any_pod_changes(self) -> None:
        cases: list[Tree] = [{}, preset("large"), {"doctor": {"allowDegraded": True}}, {"image": {"tag": "other"}}]
        for values in cases:
            release = Release(BUCKET, values)
            self.assertIn("pre-upgrade", release.named("Job")["norn-preflight"]["metadata"]["annotations"]["helm.sh/hook"])
            preflight, ingester = (release.pod(name)["containers"][0] for name in ("norn-preflight", "norn-ingester"))
            self.assertEqual(preflight["image"], ingester["image"])
            self.assertIn("--skip=credentials,bucket,clusters", preflight["args"])
            self.assertTrue(release.file("norn.yml", "norn-preflight")["norn"]["cluster"]["ingesters"])

    def test_the_check_of_receivers_can_be_skipped(self) -> None:
        args = Release(BUCKET, {"doctor": {"skip": ["receivers"], "warnOnly": ["receivers"]}}).args("norn-doctor")
        self.assertIn("--skip=rules,receivers", args)

    def test_preflight_can_call_the_running_cluster(self) -> None:
        release = Release(read(CHART / "ci/all-values.yaml"))
        for path in ("/etc/norn/cluster-key", "/etc/norn/cluster-tls"):
            secret = release.mounts("norn-doctor")[path]["secret"]
            self.assertEqual(release.mounts("norn-preflight")[path]["secret"], secret | {"optional": True})

    def test_the_manuals_job_is_rendered(self) -> None:
        values = parse_values(read_commands("kubernetes/operate.md", "Run a command"))
        self.assertEqual(Release(BUCKET, values).args("norn-command"), values["jobs"]["command"])

    def test_a_drill_writes_no_probe_to_the_bucket(self) -> None:
        release = Release(BUCKET, {"recovery": {"readOnlyBucket": True}})
        for name in ("norn-preflight", "norn-doctor", "norn-test-doctor"):
            self.assertRegex(" ".join(release.args(name)), r"--skip=\S*bucket")

    def test_commands_run_where_and_as_the_ingesters_do(self) -> None:
        release = Release(read(CHART / "ci/all-values.yaml"), preset("eks"), {"imagePullSecrets": [{"name": "pull"}]})
        ingester = release.pod("norn-ingester")
        self.assertEqual(len(release.named("Job", "Pod")), 7)
        for name in release.named("Job", "Pod"):
            pod = release.pod(name)
            for key in ("nodeSelector", "tolerations", "imagePullSecrets"):
                self.assertEqual(pod[key], ingester[key], name)
            self.assertEqual(pod["affinity"], {"nodeAffinity": ingester["affinity"]["nodeAffinity"]})
            if "doctor" in name or "recover" in name:
                self.assertEqual(pod["serviceAccountName"], ingester["serviceAccountName"])
                self.assertEqual(pod["containers"][0]["envFrom"], ingester["containers"][0]["envFrom"])

    def test_the_round_trip_follows_a_route_prefix(self) -> None:
        release = Release(BUCKET, {"querier": {"extraArgs": {"web.external-url": "https://example.com/metrics/"}}})
        self.assertEqual(release.args("norn-test"), ["check", "round-trip", "--url=http://norn.monitoring:9090/metrics"])
