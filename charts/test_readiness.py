"""What keeps a pod out of its Services, and how an installation that does not get ready is explained and corrected."""

import unittest

from rendering import BUCKET, SPOKE, Release, Tree, preset

ALERTMANAGER: Tree = {"alertmanager": {"config": {"route": {"receiver": "a"}, "receivers": [{"name": "a"}]}}}


class Readiness(unittest.TestCase):
    def test_only_a_scraper_in_a_shared_pod_cannot_take_it_out_of_service(self) -> None:
        for is_separate, expected in ((False, ["scraper"]), (True, [])):
            release = Release(BUCKET, ALERTMANAGER, {"separateRoles": is_separate})
            containers = [one for name in release.named("StatefulSet", "Deployment") for one in release.pod(name)["containers"]]
            self.assertEqual([one["name"] for one in containers if "readinessProbe" not in one], expected)
            for one in containers:
                self.assertEqual(one["startupProbe"]["exec"]["command"][1:3], ["check", "ready"], "a rollout must stop")

    def test_the_notes_ask_a_pod_as_its_probe_does(self) -> None:
        tls = {"web": {"configSecret": "web", "client": {"tls_config": {"ca_file": "/etc/norn/web/ca.crt"}}}}
        prefix = {"standalone": {"extraArgs": {"web.route-prefix": "/single"}}}
        cases: list[tuple[list[Tree], str, str]] = [
            ([BUCKET], "norn-ingester", "exec norn-ingester-$n -c ingester"),
            ([BUCKET, tls], "norn-ingester", "exec norn-ingester-$n -c ingester"),
            ([preset("single"), prefix], "norn-standalone", "exec POD"),
            ([preset("hub")], "norn-querier", "exec POD"),
            ([SPOKE], "norn-standalone", "exec POD"),
        ]
        for layers, workload, call in cases:
            release = Release(*layers)
            command = " ".join(release.pod(workload)["containers"][0]["startupProbe"]["exec"]["command"])
            self.assertIn(f"kubectl -n monitoring {call} -- {command}", release.notes)

    def test_the_notes_name_a_number_of_ingesters_that_gives_no_room(self) -> None:
        self.assertIn("5 ingesters have no more room for series than 3", Release(BUCKET, {"ingester": {"replicas": 5}}).notes)
        for replicas in (3, 6):
            self.assertNotIn("no more room", Release(BUCKET, {"ingester": {"replicas": replicas}}).notes)
