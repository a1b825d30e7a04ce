#!/usr/bin/env python3
"""Installs the chart on the cluster that KUBECONFIG names, and lives through events under steady writes and queries.

usage: live.py [--namespace norn-test] [--keep] [--only TEXT] [--two-clusters] [--kill-node COMMAND --start-node COMMAND] HELM-ARGUMENTS...

    live.py --set image.repository=registry.example.com/norn -f charts/norn/values-minio.yaml
    live.py --set image.repository=registry.example.com/norn --set objectStore.bucket=norn-test
    live.py --two-clusters --set image.repository=registry.example.com/norn --set objectStore.bucket={namespace}

With --two-clusters there is another one in the namespace NAMESPACE-other. Each reads the other by the one address of a Service,
and has a rule over both, none of whose evaluations may fail. Each query is about both too.
With --kill-node, that command takes the power of a node on which each cluster has a pod; {node} in it is the node's name.
Needs kubectl, helm, and three nodes. Clients go through the API server, so nothing has to be exposed. Without KUBECONFIG it
fails. The namespace is deleted at the end, unless --keep is given.
"""
import argparse, json, os, pathlib, re, shlex, subprocess, sys, threading, time, urllib.error, urllib.parse, urllib.request

CHART = pathlib.Path(__file__).resolve().parent / "norn"
READY_SECONDS_MAX = 300
# How long a write is tried again, as every client does; queries are asked once.
WRITE_SECONDS_MAX = 120
CLUSTER_COUNT = "count(count by (cluster) (up))"
GLOBAL_RULE = {"record": "chart_test:clusters", "expr": CLUSTER_COUNT}
GLOBAL_GROUP = {"name": "chart-test-global", "interval": "5s", "scope": "all", "rules": [GLOBAL_RULE]}


class Cluster:
    def __init__(self, namespace):
        self.namespace = namespace

    def kubectl(self, *arguments, check=True):
        done = subprocess.run(["kubectl", "-n", self.namespace, *arguments], capture_output=True, text=True)
        if check and done.returncode:
            sys.exit(f"kubectl {' '.join(arguments)}: {done.stderr}")
        return done.stdout

    def helm(self, *arguments):
        return subprocess.run(["helm", *arguments, "-n", self.namespace], capture_output=True, text=True)

    def ready(self, pods):
        """Waits until so many ingesters run the newest revision and are ready, and no other pod is left."""
        until = time.time() + READY_SECONDS_MAX
        while time.time() < until:
            status = json.loads(self.kubectl("get", "statefulset", "norn-ingester", "-o", "json"))
            wanted, found = status["spec"]["replicas"], status["status"]
            same = found.get("currentRevision") == found.get("updateRevision")
            if wanted == pods == found.get("readyReplicas") == found["replicas"] and same and found.get("observedGeneration") == status["metadata"]["generation"]:
                return
            time.sleep(1)
        sys.exit(f"not ready after {READY_SECONDS_MAX} s:\n{self.kubectl('get', 'pods')}\n{self.kubectl('get', 'events')[-4000:]}")


class Load:
    """Writes one sample after another, each of which must be found in the end, and asks all the time."""

    def __init__(self, cluster, clusters, target):
        self.clusters = clusters
        self.proxy = subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True)
        port = re.search(r":(\d+)", self.proxy.stdout.readline())[1]
        self.url = f"http://127.0.0.1:{port}/api/v1/namespaces/{cluster.namespace}/{target}/proxy"
        self.stopping, self.written, self.asked, self.faults, self.lost = threading.Event(), {}, 0, [], 0
        self.threads = [threading.Thread(target=target, daemon=True) for target in (self.write, self.ask, self.ask)]
        # The error of each evaluation of a global rule, by its cluster and time; empty if it had none.
        self.evaluations, self.began = {}, time.time()
        if clusters > 1:
            self.threads.append(threading.Thread(target=self.watch_rules, daemon=True))

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        try:
            self.lost = self.count_lost()
            if self.clusters > 1:
                self.check_rules()
        finally:
            self.proxy.terminate()

    def query(self, text):
        with urllib.request.urlopen(f"{self.url}/api/v1/query?query={urllib.parse.quote(text)}", timeout=10) as reply:
            return json.load(reply)

    def write(self):
        number = 0
        while not self.stopping.is_set():
            number, at_ms = number + 1, int(time.time() * 1000)
            point = {"timeUnixNano": str(at_ms * 1_000_000), "asDouble": number}
            metrics = [{"name": "chart_test_writes", "gauge": {"dataPoints": [point]}}]
            body = json.dumps({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).encode()
            until = time.time() + WRITE_SECONDS_MAX
            while True:
                try:
                    request = urllib.request.Request(f"{self.url}/api/v1/otlp/v1/metrics", body, {"Content-Type": "application/json"})
                    urllib.request.urlopen(request, timeout=10).close()
                    self.written[at_ms] = number
                    break
                except OSError as error:
                    if time.time() > until:
                        self.faults.append(f"write: {error}")
                        break
                    time.sleep(0.2)
            time.sleep(0.05)

    def ask(self):
        while not self.stopping.is_set():
            self.asked += 1
            try:
                answer = self.query(CLUSTER_COUNT)
                found = [int(one["value"][1]) for one in answer["data"]["result"]]
                if answer.get("warnings") or found != [self.clusters]:
                    self.faults.append(f"query: {answer.get('warnings') or f'{found} clusters'}")
            except (OSError, ValueError) as error:
                told = error.read().decode()[:200] if isinstance(error, urllib.error.HTTPError) else ""
                self.faults.append(f"query: {error} {told}")
            time.sleep(0.05)

    def global_rules(self):
        """Returns the global rule of each cluster that answers, by the cluster's name."""
        with urllib.request.urlopen(f"{self.url}/api/v1/rules?rule_group[]={GLOBAL_GROUP['name']}", timeout=10) as reply:
            return {group["cluster"]["name"]: group["rules"][0] for group in json.load(reply)["data"]["groups"]}

    def wait_for_rules(self):
        """Waits until the rules of all clusters read all clusters, and stops the proxy. For a load that is not started."""
        until, found = time.time() + READY_SECONDS_MAX, None
        try:
            while time.time() < until:
                try:
                    values = [one["value"][1] for one in self.query(GLOBAL_RULE["record"])["data"]["result"]]
                    found = values, [rule["health"] for rule in self.global_rules().values()]
                except (OSError, ValueError) as error:
                    found = error
                if found == ([str(self.clusters)] * self.clusters, ["ok"] * self.clusters):
                    return
                time.sleep(1)
            sys.exit(f"the global rules do not work after {READY_SECONDS_MAX} s: {found}")
        finally:
            self.proxy.terminate()

    def watch_rules(self):
        """Looks several times in each interval, since a counter of failures would be lost with its ruler."""
        while not self.stopping.wait(0.5):
            try:
                rules = self.global_rules()
            except (OSError, ValueError):
                # The queries count an API that does not answer.
                continue
            for name, rule in rules.items():
                if rule["health"] != "unknown":
                    self.evaluations[name, rule["lastEvaluation"]] = rule.get("lastError", "")

    def check_rules(self):
        """Adds the evaluations that failed, or that recorded too few clusters, to the faults."""
        self.faults += [f"rule in {name}: {error}" for (name, _), error in self.evaluations.items() if error]
        recorded = self.query(f"{GLOBAL_RULE['record']}[{int(time.time() - self.began)}s]")["data"]["result"]
        values = [{value for _, value in series["values"]} for series in recorded]
        if values != [{str(self.clusters)}] * self.clusters:
            self.faults.append(f"rules recorded {values}")

    def count_lost(self):
        """Returns how many acknowledged samples are not found as they were written."""
        if not self.written:
            sys.exit(f"no sample was taken: {self.faults[:1]}")
        seconds = int(time.time()) - min(self.written) // 1000 + 10
        found = self.query(f"chart_test_writes[{seconds}s]")["data"]["result"]
        stored = {round(at * 1000): float(value) for series in found for at, value in series["values"]}
        return sum(stored.get(at) != number for at, number in self.written.items())


def install(cluster, arguments):
    """Installs the chart; returns the arguments with the name of the namespace in them."""
    arguments = [argument.replace("{namespace}", cluster.namespace) for argument in arguments]
    # Two pods with the default requests would not fit one node.
    roles = ("ingester", "querier", "gateway", "scraper", "compactor", "ruler")
    arguments = [*(f"--set={role}.resources.requests.memory=256Mi" for role in roles), *arguments]
    done = cluster.helm("install", "norn", str(CHART), "--create-namespace", *arguments)
    if done.returncode:
        sys.exit(done.stderr)
    return arguments


def joined(name, other_name, other):
    """Returns the arguments of a cluster that reads another, and is read by it."""
    # The Service of the type ClusterIP is headless. This one has a single address, behind which kube-proxy chooses a pod.
    entry = {"name": other_name, "addresses": [f"norn-clusters.{other.namespace}:9096"]}
    others = {"served": True, "service": {"type": "NodePort"}, "clusters": [entry]}
    return ["--set", f"externalLabels.cluster={name}", "--set-json", f"otherClusters={json.dumps(others)}",
            "--set-json", f"ruleFiles={json.dumps({'global.yml': {'groups': [GLOBAL_GROUP]}})}"]


def events(cluster, other, arguments):
    """Yields what happens to a running cluster, each with its name; who takes the next one has waited for the one before."""
    if other:
        yield "restart of the other cluster", lambda: (other.kubectl("rollout", "restart", "statefulset/norn-ingester"), other.ready(3))
    yield "restart", lambda: (cluster.kubectl("rollout", "restart", "statefulset/norn-ingester"), cluster.ready(3))
    yield "grow to 5", lambda: (cluster.kubectl("scale", "statefulset/norn-ingester", "--replicas=5"), cluster.ready(5))
    yield "shrink to 3", lambda: (cluster.kubectl("scale", "statefulset/norn-ingester", "--replicas=3"), cluster.ready(3))

    def broken_image():
        done = cluster.helm("upgrade", "norn", str(CHART), *arguments, "--set", "image.tag=does-not-exist", "--wait", "--timeout=60s")
        assert done.returncode, "a broken image is no success"
        cluster.helm("rollback", "norn")
        # A set does not replace a pod that never became ready.
        for pod in cluster.kubectl("get", "pods", "-o", "name").split():
            if "does-not-exist" in cluster.kubectl("get", pod, "-o", "jsonpath={.spec.containers[0].image}", check=False):
                cluster.kubectl("delete", pod, check=False)
        cluster.ready(3)

    yield "broken image, rollback", broken_image


def doomed_node(clusters):
    """Returns a node on which each cluster has a pod, and a querier of the first cluster on another node."""
    pods = [json.loads(one.kubectl("get", "pods", "-o", "json"))["items"] for one in clusters]
    node = min(set.intersection(*({pod["spec"]["nodeName"] for pod in of_cluster} for of_cluster in pods)))
    slices = json.loads(clusters[0].kubectl("get", "endpointslices", "-l", "kubernetes.io/service-name=norn", "-o", "json"))["items"]
    port = next(port["port"] for port in slices[0]["ports"] if port["name"] == "http")
    pod = next(endpoint["targetRef"]["name"] for endpoint in slices[0]["endpoints"] if endpoint["nodeName"] != node)
    return node, f"pods/{pod}:{port}"


def node_dies(clusters, node, options):
    """Takes a node away until Kubernetes has noticed, and brings it back."""
    subprocess.run(shlex.split(options.kill_node.format(node=node)), check=True)
    try:
        clusters[0].kubectl("wait", f"node/{node}", "--for=condition=Ready=Unknown", f"--timeout={READY_SECONDS_MAX}s")
    finally:
        subprocess.run(shlex.split(options.start_node.format(node=node)), check=True)
    clusters[0].kubectl("wait", f"node/{node}", "--for=condition=Ready", f"--timeout={READY_SECONDS_MAX}s")
    for one in clusters:
        one.ready(3)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--namespace", default="norn-test")
    parser.add_argument("--keep", action="store_true")
    parser.add_argument("--two-clusters", action="store_true")
    parser.add_argument("--kill-node")
    parser.add_argument("--start-node")
    parser.add_argument("--only", default="", help="only events whose name contains this")
    options, arguments = parser.parse_known_args()
    if bool(options.kill_node) != bool(options.start_node):
        parser.error("--kill-node and --start-node go together")
    if not os.environ.get("KUBECONFIG"):
        sys.exit("KUBECONFIG is not set: name a cluster with three nodes; test.py checks the chart without one")
    cluster, failed = Cluster(options.namespace), False
    other = Cluster(f"{options.namespace}-other") if options.two_clusters else None
    began = time.time()
    if other:
        install(other, [*arguments, *joined("other", "own", cluster)])
        arguments += joined("own", "other", other)
    arguments = install(cluster, arguments)
    for one in filter(None, (cluster, other)):
        one.ready(3)
    print(f"installed and ready after {time.time() - began:.0f} s")
    try:
        if other:
            Load(cluster, 2, "services/norn:http").wait_for_rules()
        planned = [(name, event, "services/norn:http") for name, event in events(cluster, other, arguments)]
        if options.kill_node:
            # The API server waits for ever for a pod that dies under a request, so the load goes to one that survives.
            clusters = [one for one in (cluster, other) if one]
            node, survivor = doomed_node(clusters)
            planned.insert(0, ("a node dies", lambda: node_dies(clusters, node, options), survivor))
        for name, event, target in planned:
            if options.only not in name:
                continue
            with Load(cluster, 2 if other else 1, target) as load:
                began = time.time()
                event()
                took = time.time() - began
            failed = failed or bool(load.lost or load.faults)
            print(f"{name}: {took:.0f} s; {load.lost} of {len(load.written)} samples lost; {len(load.faults)} of {load.asked} queries failed")
            for fault in sorted(set(load.faults))[:5]:
                print(f"    {fault}")
            if other:
                print(f"    {sum(map(bool, load.evaluations.values()))} of {len(load.evaluations)} evaluations of global rules failed")
    finally:
        if not options.keep:
            for one in filter(None, (cluster, other)):
                subprocess.run(["kubectl", "delete", "namespace", one.namespace, "--wait=false"], check=False)
    sys.exit(failed)


if __name__ == "__main__":
    main()
