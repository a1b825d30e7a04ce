"""The access file, and the jobs that make its label true."""

import unittest

import helm_python  # type: ignore[import-not-found, unused-ignore]
from rendering import BUCKET, Release, Tree, preset

WORKLOADS = ("StatefulSet", "Deployment")
OWN: Tree = {"user": "norn", "tenants": "all", "may": ["read", "write"]}
WEB: Tree = {"web": {"configSecret": "web", "client": {"basic_auth": {"username": "norn", "password_file": "/etc/norn/web/p"}}}}
TENANTS: Tree = {**WEB, "usage": True, "access": {"grants": [OWN]}}


class Tenants(unittest.TestCase):
    def test_a_new_grant_restarts_nothing(self) -> None:
        grants = [OWN, {"user": "ann", "tenants": ["pay"], "may": ["read"]}]
        for values in (BUCKET, preset("single"), preset("hub")):
            before, after = Release(values, TENANTS), Release(values, TENANTS, {"access": {"grants": grants}})
            self.assertEqual(after.file("norn.yml")["norn"]["access_file"], "access.yml")
            self.assertEqual(after.file("access.yml")["grants"], grants)
            self.assertEqual(len(after.file("access.yml")["platform_namespaces"]), 1)
            self.assertEqual(after.named(*WORKLOADS), before.named(*WORKLOADS))

    def test_norn_must_be_able_to_scrape_itself(self) -> None:
        for values in ({"access": {"grants": [OWN]}}, {**WEB, "access": {"grants": [{**OWN, "tenants": "by_header"}]}}):
            with self.assertRaisesRegex(helm_python.HelmError, "no grant for Norn's own pods"):
                Release(BUCKET, values)

    def test_only_the_platforms_targets_say_whose_their_samples_are(self) -> None:
        access = {"label": "team", "platform_namespaces": ["a", "b"], "tenants": {"pay": {"values": ["p1"]}, "shop": None}}
        config = Release(preset("single"), TENANTS, {"access": access}).file("norn.yml")
        jobs = {job["job_name"]: job for job in config["scrape_configs"]}
        honouring = [name for name, job in jobs.items() if job.get("honor_labels") and "kubelet" not in name]
        self.assertTrue(honouring and all(name.endswith("-platform") for name in honouring), honouring)
        namespace = {"source_labels": ["__meta_kubernetes_namespace"]}
        self.assertEqual(
            jobs["kubernetes-pods"]["relabel_configs"][-3:],
            [
                {**namespace, "regex": "a|b", "action": "drop"},
                {**namespace, "target_label": "team"},
                {**namespace, "regex": "pay", "target_label": "team", "replacement": "p1"},
            ],
        )
        self.assertIn({**namespace, "regex": "a|b", "action": "keep"}, jobs["kubernetes-pods-platform"]["relabel_configs"])
