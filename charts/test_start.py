"""What the chart renders starts, passes its own probes and `helm test`. NORN names the program.

Values come in classes: each is set in a release that starts here, or is listed below with the reason why it is not.
"""

import json
import os
import re
import tempfile
import time
import unittest
from collections.abc import Iterator
from pathlib import Path

from harness.processes import Lab
from local_pods import READY_SECONDS, LocalPods, get
from rendering import CHART, SPOKE, Release, Tree, merged, preset, read

# No process reads them. test.py holds their objects against Kubernetes's schemas.
FOR_KUBERNETES = re.compile(
    r"(image|imagePullSecrets|nameOverride|fullnameOverride|storageClass|doctor|jobs\.pod\w+|serviceAccount|secretNamespaces"
    r"|ephemeralClaims|ingress|route|networkPolicy|metaMonitoring|extraObjects|otherClusters\.service|service\.(?!port)\w+"
    r"|memoryRequests|\w+\.(replicas|resources|persistentVolume|storageClass|scratchSize|zoneSpread|minZones|onePerNode))\b"
)
# They need S3, certificates or a lost cluster. test.py has the program read their files.
NEED_MORE = re.compile(r"(objectStore\.(?!configSecret)\w+|minio|clusterTls|otherClusters\.tls|recovery\.takeOverBucket)\b")

# The user's password is "secret".
WEB = "basic_auth_users: {norn: $2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS}"
RULES = {"groups": [{"name": "own", "rules": [{"record": "one", "expr": "vector(1)"}]}]}
ALERTMANAGER = {"route": {"receiver": "nobody"}, "receivers": [{"name": "nobody"}]}
GIVEN = {
    "key": {"key": "a-key-of-this-test-which-is-long-enough\n"},
    "web": {"web.yml": WEB, "password": "secret"},
    "sso": {"jwks.json": json.dumps({"keys": [{"kty": "RSA", "kid": "a", "n": "AQAB", "e": "AQAB"}]})},
    "own-rules": {"own.yml": json.dumps(RULES)},
    "own-alertmanager": {"alertmanager.yaml": json.dumps(ALERTMANAGER)},
}

STORE: Tree = {"objectStore": {"configSecret": "store", "configSecretKey": "store.yml"}}
KINDS = ("serviceMonitor", "podMonitor", "probe", "scrapeConfig", "rule", "alertmanagerConfig")
UNREACHABLE = {"name": "us", "addresses": ["127.0.0.1:1"]}
CLUSTER: Tree = {
    **STORE,
    "clusterName": "eu",
    "externalLabels": {"cluster": "eu"},
    "scrapeInterval": "1m",
    "separateRoles": False,
    "clusterKey": {"existingSecret": "key"},
    "retention": {
        "raw": "15d",
        "5m": "90d",
        "1h": "1y",
        "size": "1GB",
        "undoWindow": "3d",
        "rules": [{"match": "a", "keep": "3d"}],
    },
    "seriesLimits": {"label": "namespace", "series": 1000, "overrides": {"a": 2000}, "total": 100000},
    "recovery": {"logShippingInterval": "1s"},
    "scrape": {"kubelet": False, "apiserver": False, "annotations": True, "blackboxExporter": "127.0.0.1:1", "norn": True},
    "usage": True,
    "secrets": ["sso"],
    "access": {
        "issuers": {"sso": {"url": "https://sso.invalid", "audience": "norn", "jwks_file": "/etc/norn/secrets/sso/jwks.json"}},
        "grants": [
            {"user": "norn", "tenants": "all", "may": ["read", "write"]},
            {"anonymous": True, "tenants": "all", "may": ["read"]},
        ],
    },
    "web": {
        "configSecret": "web",
        "client": {"basic_auth": {"username": "norn", "password_file": "/etc/norn/web/password"}},
        "roleSecrets": {"querier": "web"},
    },
    "adminApi": {"enabled": True, "webConfigSecret": "web"},
    "rulerApi": {"enabled": True},
    "service": {"port": 9100},
    "ruleFiles": {"a.yml": RULES},
    "jobs": {"command": ["backfill", "/etc/norn/rules/a.yml", "--start=10m", "--config.file=/etc/norn/config/norn.yml"]},
    "extraVolumes": [{"name": "own-rules", "configMap": {"name": "own-rules"}}],
    "extraVolumeMounts": [{"name": "own-rules", "mountPath": "/etc/norn/own-rules"}],
    "prometheusConfig": {"rule_files": ["/etc/norn/own-rules/*"]},
    "ingester": {"shards": 1, "joinPushes": True},
    "gateway": {"cacheSize": "1Gi"},
    "querier": {"extraArgs": {"web.external-url": "https://tools.example/ui/"}},
    "ruler": {"extraArgs": {"web.external-url": "https://tools.example/ui/"}},
    "alertmanager": {
        "config": {**ALERTMANAGER, "templates": ["/etc/norn/alertmanager/*.tmpl"]},
        "templates": {"own.tmpl": '{{ define "own" }}{{ end }}'},
        "extraArgs": {"web.external-url": "https://tools.example/ui/"},
    },
}
# A dead cluster's history, and a hub that reads it in place of that cluster.
READ_ONLY: Tree = merged(STORE, preset("readonly"), {"recovery": {"readOnlyBucket": True}})
HUB: Tree = merged(preset("hub"), {"querier": {"extraArgs": {"web.route-prefix": "hub"}}})
SINGLE: Tree = {
    **preset("single"),
    **{f"{kind}{key}": {"matchLabels": {"a": "b"}} for kind in KINDS for key in ("Selector", "NamespaceSelector")},
    "alertmanagerConfigMatcherStrategy": "None",
    "enforcedNamespaceLabel": "namespace",
    "excludedFromEnforcement": [],
    "enforcedSampleLimit": 1000,
    "enforcedTargetLimit": 10,
    "fileNamespaces": ["a"],
    "alertmanager": {"existingSecret": "own-alertmanager", "existingSecretKey": "alertmanager.yaml"},
    "otherClusters": {"served": True, "allowUnauthenticated": True, "clusters": [], "thanos": [UNREACHABLE]},
    "standalone": {"extraArgs": {"web.route-prefix": "/single"}},
}


def keys(tree: Tree, above: str = "") -> Iterator[str]:
    """Yields the paths of all values that have no others below them."""
    for key, value in tree.items():
        yield from keys(value, f"{above}{key}.") if isinstance(value, dict) and value else [f"{above}{key}"]


class Classes(unittest.TestCase):
    def test_each_value_is_started_or_needs_no_start(self) -> None:
        started = [path for values in (CLUSTER, READ_ONLY, HUB, SINGLE) for path in keys(values)]
        left_out = [
            path
            for path in keys(read(CHART / "values.yaml"))
            if not (
                FOR_KUBERNETES.match(path) or NEED_MORE.match(path) or any(f"{one}.".startswith(f"{path}.") for one in started)
            )
        ]
        self.assertEqual(left_out, [])


@unittest.skipUnless("NORN" in os.environ, "needs the program")
class Start(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.bucket = self.folder / "bucket"

    def start(self, name: str, *layers: Tree) -> LocalPods:
        store = {"store.yml": json.dumps({"type": "FILESYSTEM", "config": {"directory": str(self.bucket)}})}
        lab = self.enterContext(Lab(home=self.folder / name))
        pods = LocalPods(Path(os.environ["NORN"]).resolve(), lab, Release(*layers), GIVEN | {"store": store})
        pods.start()
        pods.wait_until_ready()
        self.assertEqual(pods.helm_test(), "")
        return pods

    def test_one_pod(self) -> None:
        self.start("single", SINGLE)
        self.start("spoke", SPOKE)
        guarded = {"clusterKey": CLUSTER["clusterKey"], "web": {key: CLUSTER["web"][key] for key in ("configSecret", "client")}}
        self.start("guarded", preset("single"), guarded)

    def test_a_cluster_and_after_its_death_its_history(self) -> None:
        cluster = self.start("cluster", CLUSTER)
        query = "/api/v1/query?query=last_over_time(norn_round_trip_check[1h])"
        self.assertIn('"cluster":"eu"', get(f"{cluster.front()}/ui{query}")[1])
        # The first shipment of the log may have begun before `helm test` wrote its sample.
        deadline = time.monotonic() + READY_SECONDS
        for _ in range(2):
            before = set(self.bucket.glob("log/1/*"))
            while set(self.bucket.glob("log/1/*")) <= before:
                self.assertLess(time.monotonic(), deadline, "the log is not shipped")
                self.assertEqual(cluster.helm_test(), "")
                time.sleep(0.2)
        self.assertEqual(cluster.run_job("norn-command"), "")
        cluster.stop()

        history = self.start("history", READ_ONLY)
        mirror = {"name": "us-history", "mirror_of": "us", "addresses": [history.address("norn-standalone-0", 9096)]}
        hub = self.start("hub", HUB, {"otherClusters": {"clusters": [UNREACHABLE, mirror]}})
        deadline = time.monotonic() + READY_SECONDS
        while '"cluster":"eu"' not in (answer := get(f"{hub.front()}/hub{query}")[1]):
            self.assertLess(time.monotonic(), deadline, answer)
            time.sleep(0.2)
