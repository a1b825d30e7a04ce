"""The processes and rules of the test of gaps, and the incidents of which they must tell."""

import socket
import time
from collections.abc import Collection, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from harness import client
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.servers import MINIO_PASSWORD, MINIO_USER, Servers
from harness.systems import prometheus, standalone

from .link import Link
from .setup import record
from .twins import RULERS, SCRAPERS
from .world import World

# These are a tenth of the usual times, but for the scrapes, which a busy machine must still keep up with.
LOOKBACK_SECONDS = 30
EVALUATION_SECONDS = 3
TIMEOUT_SECONDS = 12
GRACE_SECONDS = 60
SCRAPE_SECONDS = 5
QUERY_FLAGS = [f"--query.lookback-delta={LOOKBACK_SECONDS}s", f"--query.timeout={TIMEOUT_SECONDS}s"]
RULE_FLAGS = [*QUERY_FLAGS, f"--rules.alert.for-grace-period={GRACE_SECONDS}s"]

QUERIERS = ["querier-0", "querier-1", "querier-2"]
GATEWAY = "gateway-0"
TARGETS = 20
# Each target counts one request a second, so this is always the number of targets.
TRAFFIC = 'sum(rate(requests_total{job="hub", route="0"}[1m])) or vector(0)'
# The hash of its name gives each group its ruler. With this many, some chains cross from one to the other.
CHAINS = ["long-0", "long-1", "long-2", "short"]

# The alerts that each incident causes, by their label `via`.
NEED_BLOCKS = {chain for chain in CHAINS if chain.startswith("long")}
NEED_REMOTE = {"global-sum", "per-cluster-remote"}
ALERTS = {*CHAINS, *NEED_REMOTE, "direct", "beside-slow", "reads-slow-group", "per-cluster-hub"}


def alert(via: str, expression: str, for_seconds: int = 0) -> dict[str, Any]:
    return {"alert": "Incident", "expr": expression, "for": f"{for_seconds}s", "labels": {"via": via}}


def make_chain(chain: str) -> Iterator[Any]:
    """All chains record the same names and differ in their `labels`, as Sloth's objectives do. Only the long ones read blocks."""
    history = 'max(max_over_time(up{job="hub"}[6h]))' if chain in NEED_BLOCKS else "vector(1)"
    seen = record("incident:seen", f'max by (step) (incident{{job="hub"}}) * on () group_left () {history}')
    passed = record("incident:passed", f'incident:seen{{chain="{chain}"}}')
    for name, rule in ("first", seen), ("second", passed):
        yield {"name": f"{name}-{chain}", "rules": [{**rule, "labels": {"chain": chain}}]}
    yield {"name": f"page-{chain}", "rules": [alert(chain, f'incident:passed{{chain="{chain}"}}')]}


def make_groups(twin: str, has_slow_rule: bool) -> list[Any]:
    own = 'incident{job="hub"}'
    beside_slow = [alert("beside-slow", own, GRACE_SECONDS // 2), record("incident:beside_slow", f"max by (step) ({own})")]
    slow = [record("archive:sum", 'sum(old{source="archive"})')] if has_slow_rule else []
    fleet = [alert("per-cluster-{{ $labels.job }}", "incident"), alert("global-sum", "count by (step) (incident)")]
    groups = [
        {"name": "direct", "rules": [alert("direct", own, 2 * EVALUATION_SECONDS)]},
        {"name": "slow", "rules": [*beside_slow, *slow]},
        {"name": "reader", "rules": [alert("reads-slow-group", "incident:beside_slow")]},
        {"name": "fleet", "rules": fleet, **({"scope": "all"} if twin == "norn" else {})},
        *(group for chain in CHAINS for group in make_chain(chain)),
    ]
    # The groups are due at different times, so that one of them meets even a short lag of the input.
    for number in range(10):
        rules = [{**record("traffic:rate1m", TRAFFIC), "labels": {"copy": str(number)}}]
        groups.append({"name": f"traffic-{number}", "rules": rules})
    return groups


class Incidents(World):
    """The first target of each cluster shows the open incidents."""

    def __init__(self, series: int) -> None:
        self.series = series
        self.open: frozenset[int] = frozenset()
        # By receiver, incident and alert: when it arrived as firing, and as resolved.
        self.fired: dict[tuple[str, int, str], float] = {}
        self.resolved: dict[tuple[str, int, str], float] = {}
        super().__init__()

    def page(self, twin: str, job: str, pod: str) -> str:
        now = time.time()
        page = "".join(f'requests_total{{route="{route}"}} {now:.2f}\n' for route in range(self.series))
        return page + "".join(f'incident{{step="{step}"}} 1\n' for step in self.open if pod == "0")

    def receive(self, receiver: str, message: Any) -> None:
        now = time.time()
        for sent in message:
            if sent["labels"]["alertname"] == "Incident":
                times = self.fired if datetime.fromisoformat(sent["endsAt"]).timestamp() > now else self.resolved
                with self.lock:
                    times.setdefault((receiver, int(sent["labels"]["step"]), sent["labels"]["via"]), now)

    def find_unfired(self, receiver: str, step: int, alerts: Collection[str]) -> list[str]:
        return sorted(via for via in alerts if (receiver, step, via) not in self.fired)

    def find_unresolved(self, receiver: str, step: int, alerts: Collection[str]) -> list[str]:
        return sorted(via for via in alerts if (receiver, step, via) in self.fired.keys() - self.resolved.keys())


class GapTwins:
    """A cluster on MinIO whose rules also read another cluster, and a Prometheus that scrapes the targets of both."""

    def __init__(self, lab: Lab, norn: str, peers: str, series: int) -> None:
        self.world = Incidents(series)
        # Nothing accepts its connections, so a rule that reads it times out.
        self.archive = lab.enter_context(socket.create_server(("127.0.0.1", 0), backlog=1024))
        remote_address, minio_address = lab.address(), lab.address()
        self.cluster_link, self.bucket_link = Link(remote_address), Link(minio_address)
        (lab.home / "minio/norn").mkdir(parents=True)
        Servers(lab).start_minio("minio", minio_address)
        self.norn = LocalCluster(lab, norn, name="norn", cluster={"shards": 2}, storage={"block_duration": "30s"})
        clusters = [{"name": "remote", "addresses": [self.cluster_link.address]}]
        self.norn.sections["global"] = {"clusters": clusters}
        bucket = {"bucket": "norn", "endpoint": self.bucket_link.address, "region": "us-east-1", "insecure": True}
        keys = {"access_key": MINIO_USER, "secret_key": MINIO_PASSWORD}
        self.norn.sections["objstore"] = {"type": "S3", "config": bucket | keys}
        self.write_rules("prometheus", has_slow_rule=False)
        self.write_rules("norn", has_slow_rule=False)
        self.twin = prometheus(lab, peers, *RULE_FLAGS, config=self.configure("prometheus", {"hub": TARGETS, "remote": 1}))
        remote = self.configure("remote", {"remote": 1}) | {"norn": {"global": {"listen_address": remote_address}}}
        standalone(lab, norn, *QUERY_FLAGS, name="remote", config=remote)
        shared = self.norn.file("prometheus.yml", self.configure("norn", {"hub": TARGETS}))
        self.norn.flags = (f"--config.prometheus-file={shared}", "--web.enable-lifecycle")
        self.start(*self.norn.first_ingesters, GATEWAY, *QUERIERS, *SCRAPERS, *RULERS)
        self.norn.url = self.norn.urls[QUERIERS[0]]

    def configure(self, name: str, jobs: dict[str, int]) -> dict[str, Any]:
        intervals = {"scrape_interval": f"{SCRAPE_SECONDS}s", "evaluation_interval": f"{EVALUATION_SECONDS}s"}
        config: dict[str, Any] = {"global": intervals | {"external_labels": {"cluster": name}}, "scrape_configs": []}
        for job, count in jobs.items():
            labels = [{"pod": str(pod), "__metrics_path__": f"/page/{job}/{pod}/0"} for pod in range(count)]
            targets = [{"targets": [self.world.address], "labels": one} for one in labels]
            config["scrape_configs"].append({"job_name": job, "params": {"twin": [name]}, "static_configs": targets})
        if name != "remote":
            receiver = {"path_prefix": f"/{name}", "static_configs": [{"targets": [self.world.address]}]}
            config |= {"rule_files": [str(self.rule_file(name))], "alerting": {"alertmanagers": [receiver]}}
        if name == "norn":
            url = f"http://127.0.0.1:{self.archive.getsockname()[1]}/read"
            config["remote_read"] = [{"url": url, "read_recent": True, "required_matchers": {"source": "archive"}}]
        return config

    def rule_file(self, twin: str) -> Path:
        return self.norn.home / f"{twin}-rules.yml"

    def write_rules(self, twin: str, has_slow_rule: bool) -> None:
        self.norn.file(self.rule_file(twin).name, {"groups": make_groups(twin, has_slow_rule)})

    def reload_rulers(self, has_slow_rule: bool) -> None:
        self.write_rules("norn", has_slow_rule)
        for name in RULERS:
            client.get(f"{self.norn.urls[name]}/-/reload", b"")

    def start(self, *names: str) -> None:
        for name in names:
            self.norn.start(name, *(RULE_FLAGS if name in RULERS else QUERY_FLAGS if name in QUERIERS else []))
        self.norn.wait_ready(*names)
