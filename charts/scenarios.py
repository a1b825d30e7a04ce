#!/usr/bin/env python3
"""Runs the commands of docs/kubernetes.md and the pages beside it on the cluster that KUBECONFIG names.

    scenarios.py --image registry.example.com/norn --bucket norn-test --region eu-west-1 [SCENARIO...]

The image needs two tags: the chart's appVersion, and 0.9.0. Needs bash, kubectl, helm, three nodes in three zones and a default
storage class. The scenario `eks` makes the class gp3, which stays; if it exists, give --eks-set storageClass.create=false.
The pages' namespaces (monitoring, eu, us, hub, edge) must not exist, and are deleted afterwards. Objects stay in the bucket, under
a new prefix for each scenario. Requests and replicas are lowered to fit small nodes.
"""

import argparse
import json
import os
import re
import shlex
import subprocess
import sys
import time
import urllib.parse
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

TREE = Path(__file__).resolve().parent.parent
WAIT_SECONDS_MAX = 600
STATELESS = ("querier", "gateway", "scraper", "compactor", "ruler")
KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
UPGRADE = "helm upgrade norn charts/norn -n monitoring --reset-then-reuse-values"


def kubectl(*arguments: str, stdin: str | None = None) -> str:
    return subprocess.run(["kubectl", *arguments], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def query(namespace: str, expression: str) -> list[dict[str, Any]]:
    path = f"/api/v1/namespaces/{namespace}/services/norn:http/proxy/api/v1/query?query={urllib.parse.quote(expression)}"
    return list(json.loads(kubectl("get", "--raw", path))["data"]["result"])


def wait_for(namespace: str, selector: str, label: str, expected: set[str]) -> None:
    """Waits until the selected series have exactly these values of a label."""
    until = time.monotonic() + WAIT_SECONDS_MAX
    found = None
    while found != expected:
        assert time.monotonic() < until, f"{namespace}: {selector} has {label} {found}, not {expected}"
        time.sleep(2)
        try:
            found = {series["metric"].get(label, "") for series in query(namespace, selector)}
        except subprocess.CalledProcessError:
            found = None


def containers(namespace: str) -> str:
    path = "jsonpath={.items[*].status.containerStatuses[*].containerID}"
    return kubectl("-n", namespace, "get", "pods", "--field-selector=status.phase=Running", "-o", path)


@contextmanager
def samples_survive() -> Iterator[None]:
    def samples() -> set[str]:
        return {
            f"{sorted(series['metric'].items())} {one}" for series in query("monitoring", "up[1h]") for one in series["values"]
        }

    wait_for("monitoring", 'up{job="norn"}', "job", {"norn"})
    before = samples()
    yield
    lost = before - samples()
    assert not lost, f"lost samples: {lost}"


def commands(page: str, heading: str) -> str:
    """Returns the indented lines of a section."""
    section = (TREE / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n##")[0]
    lines = re.findall(r"(?m)^    (.+)", re.sub(r"(?s)```.*?```", "", section))
    assert lines, f"{page}: {heading} has no commands"
    return "\n".join(lines)


class Site:
    """Fits the pages' commands to one cluster, registry and bucket."""

    def __init__(self, options: argparse.Namespace, cleanup: ExitStack) -> None:
        self.options = options
        self.cleanup = cleanup

    def namespace(self, name: str) -> None:
        kubectl("create", "namespace", name)
        self.cleanup.callback(self.remove, name)
        kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
        if self.options.keys:
            self.secret(name, "norn-bucket", {key: os.environ[key] for key in KEYS})

    def secret(self, namespace: str, name: str, data: dict[str, str]) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        kubectl("-n", namespace, "create", "-f", "-", stdin=json.dumps(secret))

    def remove(self, namespace: str) -> None:
        print(kubectl("-n", namespace, "get", "pods", "-o", "wide"), flush=True)
        if not self.options.keep:
            self.run(f"helm uninstall norn -n {namespace} --ignore-not-found")
            kubectl("delete", "namespace", namespace)

    def run(self, script: str) -> None:
        options = self.options
        small = [f"{role}.resources.requests.{one}" for role in ("ingester", *STATELESS) for one in ("cpu=20m", "memory=64Mi")]
        few = ["ingester.replicas=3", *(f"{role}.replicas=1" for role in STATELESS)]
        store = [f"bucket={options.bucket}", f"prefix={uuid.uuid4()}"]
        if options.endpoint:
            endpoint = urllib.parse.urlsplit(options.endpoint)
            store += [f"endpoint={endpoint.netloc}", f"insecure={json.dumps(endpoint.scheme == 'http')}"]
        if options.keys:
            store.append("existingSecret=norn-bucket")
        for written, here in {
            "REGISTRY/norn": ",".join([options.image, *small]),
            "REGION": options.region,
            "objectStore.bucket=BUCKET": ",".join(f"objectStore.{one}" for one in store),
            "values-large.yaml": "values-large.yaml --set " + ",".join(small + few),
            "storageClass.create=true": ",".join(["storageClass.create=true", *map(shlex.quote, options.eks_set)]),
        }.items():
            script = script.replace(written, here)
        subprocess.run(["bash", "-euc", script], cwd=TREE, check=True, timeout=WAIT_SECONDS_MAX)

    def refuses(self, flags: str, job: str, check: str) -> None:
        self.run(f"! {UPGRADE} {flags}")
        log = kubectl("-n", "monitoring", "logs", f"job/{job}")
        assert re.search(rf"FAIL +{check}:", log), log


def install(site: Site) -> None:
    site.namespace("monitoring")
    site.run(commands("kubernetes.md", "Install"))
    wait_for("monitoring", 'up{job=~"norn|kubelet|apiserver"} == 1', "job", {"norn", "kubelet", "apiserver"})
    before = kubectl("-n", "monitoring", "get", "configmap/norn-prometheus", "-o", "yaml")
    site.refuses("--set prometheusConfig.global.scrape_timeout=1h", "norn-preflight", "config")
    assert kubectl("-n", "monitoring", "get", "configmap/norn-prometheus", "-o", "yaml") == before, "the fault reached the pods"


def correct(site: Site) -> None:
    site.namespace("monitoring")
    command = commands("kubernetes.md", "Install").split("\nkubectl")[0]
    site.run(f"! {command} --set objectStore.bucket=missing-{uuid.uuid4()}")
    ask = commands("kubernetes/operate.md", "A pod does not get ready")
    site.run(f"until ({ask}) 2>&1 | grep NoSuchBucket; do sleep 2; done")
    site.run(command.replace("helm install", "helm upgrade --install"))
    kubectl("-n", "monitoring", "rollout", "status", "statefulset/norn-ingester", f"--timeout={WAIT_SECONDS_MAX}s")


def operate(site: Site) -> None:
    page = "kubernetes/operate.md"
    site.namespace("monitoring")
    site.run(commands("kubernetes.md", "Install"))
    # There is no Prometheus to compare with.
    site.run(re.sub(r'"compare", [^]]*', '"query", "up", "--url=http://norn:9090"', commands(page, "Run a command")))
    kubectl("-n", "monitoring", "wait", "job/norn-command", "--for=condition=Complete")
    with samples_survive():
        site.run(commands(page, "A node is lost"))
        site.run("kubectl -n monitoring rollout status statefulset/norn-ingester && helm test norn -n monitoring")


def eks(site: Site) -> None:
    site.namespace("monitoring")
    site.run(commands("kubernetes/eks.md", "Install"))
    with samples_survive():
        site.run(f"{UPGRADE} --set ingester.persistentVolume.size=200Gi | grep cascade=orphan")
        site.run(commands("kubernetes/operate.md", "Larger volumes"))
        site.run(commands("kubernetes/operate.md", "From small to large"))
        site.run("helm test norn -n monitoring --logs")
    spec = json.loads(kubectl("-n", "monitoring", "get", "statefulset/norn-ingester", "-o", "json"))["spec"]
    assert spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] == "200Gi", spec


def single(site: Site) -> None:
    site.namespace("monitoring")
    site.run(commands("kubernetes.md", "One pod"))
    with samples_survive():
        site.run(f"{UPGRADE} --set retention.raw=30d --wait && helm test norn -n monitoring")
    # The pod stands in for a Pushgateway.
    kubectl("-n", "monitoring", "annotate", "service/norn", "prometheus.io/probe=pushgateway")
    wait_for("monitoring", 'up{job="prometheus-pushgateway", instance=~"norn.*"} == 1', "instance", {"norn.monitoring.svc:9090"})
    closed = {"bucket": "b", "endpoint": "127.0.0.1:1", "region": "r", "access_key": "a", "secret_key": "s"}
    site.secret("monitoring", "store", {"objstore.yml": json.dumps({"type": "S3", "config": closed})})
    site.refuses("--set objectStore.configSecret=store", "norn-doctor", "bucket")


def fleet(site: Site) -> None:
    for name in ("eu", "us", "hub", "edge"):
        site.namespace(name)
    page = "kubernetes/fleet.md"
    site.run(commands(page, "Clusters that others read"))
    site.run(commands(page, "A hub"))
    wait_for("hub", "up", "cluster", {"eu"})
    before = containers("hub")
    site.run(commands(page, "Add a cluster"))
    site.run(commands(page, "A spoke"))
    wait_for("hub", "up", "cluster", {"eu", "us", "edge"})
    assert before and containers("hub") == before, "adding a cluster restarted the hub"


def upgrade(site: Site) -> None:
    site.namespace("monitoring")
    site.run(
        "helm install norn charts/released/norn-0.9.0.tgz -n monitoring --wait --set image.repository=REGISTRY/norn"
        " --set objectStore.bucket=BUCKET --set objectStore.region=REGION"
    )
    with samples_survive():
        site.run(commands("kubernetes/operate.md", "Grow, shrink, upgrade"))


SCENARIOS: dict[str, Callable[[Site], None]] = {
    one.__name__: one for one in (eks, install, correct, operate, single, fleet, upgrade)
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--image", required=True, help="the repository, without a tag")
    parser.add_argument("--bucket", required=True)
    parser.add_argument("--region", required=True)
    parser.add_argument("--endpoint", help="URL of a store other than S3")
    parser.add_argument("--keys", action="store_true", help=f"give the pods {' and '.join(KEYS)} of this environment")
    parser.add_argument("--eks-set", action="append", default=[], metavar="KEY=VALUE", help="a value for the scenario eks")
    parser.add_argument("--keep", action="store_true", help="leave the releases of one scenario installed")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)}; all by default")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - SCENARIOS.keys():
        parser.error(f"unknown scenarios: {', '.join(unknown)}")
    if not os.environ.get("KUBECONFIG"):
        sys.exit("KUBECONFIG is not set: name a cluster with three nodes; test.py checks the chart without one")
    for name in options.scenarios or SCENARIOS:
        began = time.monotonic()
        with ExitStack() as cleanup:
            SCENARIOS[name](Site(options, cleanup))
        print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
