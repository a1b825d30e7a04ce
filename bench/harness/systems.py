"""Systems that take remote write and answer PromQL. Each function starts one, and returns it when it is ready.

A system keeps its data under the lab's directory, by its name, and continues with what it finds there.
"""

import json
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from . import client
from .processes import Lab, Processes

NO_SCRAPES: Mapping[str, object] = {"scrape_configs": []}
COPIES = 3
# Without these, VictoriaMetrics hides the newest samples and refuses large queries.
VICTORIA_SEARCH = [
    "-search.latencyOffset=1ms",
    "-search.maxSeries=2000000",
    "-search.maxQueryDuration=2m",
    "-search.maxPointsSubqueryPerTimeseries=100000",
]
# Its queries may then wait for a permit as long as those of the others.
VICTORIA_QUEUE = ["-search.maxQueueDuration=2m"]
VICTORIA_RETENTION = "-retentionPeriod=90d"


class System(Processes):
    def __init__(self, lab: Lab, name: str) -> None:
        super().__init__(lab, name)
        # Where queries go, without /api/v1.
        self.url = ""
        self.write_urls: list[str] = []
        # The HTTP server of each process.
        self.urls: dict[str, str] = {}
        self.headers: dict[str, str] = {}

    def serve(self, name: str, address: str, command: Sequence[object]) -> str:
        """Starts a process that has an HTTP server; returns its URL."""
        self.spawn(name, command)
        self.urls[name] = f"http://{address}"
        return self.urls[name]

    def is_ready(self, name: str) -> bool:
        return client.send(f"{self.urls[name]}/-/ready", headers=self.headers)[0] == 200

    def wait_ready(self, *names: str) -> None:
        self.wait("readiness", lambda: all(map(self.is_ready, names or self.running)))

    def restart(self, how: signal.Signals = signal.SIGKILL) -> None:
        names = list(self.running)
        self.stop(how=how)
        for name in names:
            self.spawn(name, self.commands[name])
        self.wait_ready()

    def ask(self, path: str, **parameters: object) -> Any:
        return client.ask(self.url, path, **parameters)

    def number(self, query: str, **parameters: object) -> float:
        """Returns the sum of an instant query's values."""
        return sum(float(series["value"][1]) for series in self.ask("query", query=query, **parameters)["result"])

    def write(self, request: bytes) -> None:
        """Sends a remote write, and retries as a sender would."""

        def is_accepted() -> bool:
            status, text = client.send(self.write_urls[0], request, client.REMOTE_WRITE | self.headers)
            if 300 <= status < 500:
                raise SystemExit(f"{self.name} refused a write: {status} {text[:300]!r}")
            return status < 300

        self.wait("an accepted write", is_accepted)

    def metric(self, process: str, name: str, label: str = "") -> float:
        return client.metric(self.urls[process], name, label)


def single_server(system: System, address: str, command: Sequence[object]) -> System:
    system.url = system.serve("server", address, command)
    system.write_urls = [f"{system.url}/api/v1/write"]
    system.wait_ready()
    return system


def standalone(
    lab: Lab, norn: str, *flags: str, name: str = "standalone", config: object = NO_SCRAPES, memory_limit: int = 0
) -> System:
    system = System(lab, name)
    system.memory_limits = {"server": memory_limit}
    address = lab.address()
    files = [f"--config.file={system.file('prometheus.yml', config)}", f"--data.dir={system.home}/data"]
    return single_server(system, address, [norn, "standalone", *files, f"--web.listen-address={address}", *flags])


def prometheus(lab: Lab, peers: str, *flags: str, name: str = "prometheus", config: object = NO_SCRAPES) -> System:
    system = System(lab, name)
    address = lab.address()
    files = [f"--config.file={system.file('prometheus.yml', config)}", f"--storage.tsdb.path={system.home}/data"]
    listen = [f"--web.listen-address={address}", "--web.enable-remote-write-receiver"]
    return single_server(system, address, [f"{peers}/prometheus", *files, *listen, *flags])


def victoria(lab: Lab, peers: str, *flags: str, name: str = "victoria", config: object = NO_SCRAPES) -> System:
    system = System(lab, name)
    address = lab.address()
    # Debian's build has a default file of targets.
    files = [f"-promscrape.config={system.file('prometheus.yml', config)}", f"-storageDataPath={system.home}/data"]
    settings = [f"-httpListenAddr={address}", VICTORIA_RETENTION, *VICTORIA_SEARCH]
    return single_server(system, address, [f"{peers}/victoria-metrics", *files, *settings, *flags])


def victoria_cluster(
    lab: Lab, peers: str, *flags: str, name: str = "victoria-cluster", nodes: int = COPIES, copies: int = COPIES
) -> System:
    system = System(lab, name)
    deduplicate = "-dedup.minScrapeInterval=1ms"

    def serve(process: str, *settings: str) -> str:
        address = lab.address()
        return system.serve(
            process, address, [f"{peers}/{process.split('-')[0]}", f"-httpListenAddr={address}", *settings, *flags]
        )

    inserts = [lab.address() for _ in range(nodes)]
    selects = [lab.address() for _ in range(nodes)]
    for number in range(nodes):
        listen = [f"-vminsertAddr={inserts[number]}", f"-vmselectAddr={selects[number]}"]
        serve(f"vmstorage-{number}", f"-storageDataPath={system.home}/{number}", VICTORIA_RETENTION, deduplicate, *listen)
    system.wait_ready()
    replicate = f"-replicationFactor={copies}"
    insert = serve("vminsert", replicate, f"-storageNode={','.join(inserts)}")
    search = [f"-cacheDataPath={system.home}/select", deduplicate, *VICTORIA_SEARCH]
    select = serve("vmselect", replicate, f"-storageNode={','.join(selects)}", *search)
    system.url = f"{select}/select/0/prometheus"
    system.write_urls = [f"{insert}/insert/0/prometheus/api/v1/write"]
    system.wait_ready()
    return system


def alertmanager(lab: Lab, peers: str, config: Path) -> System:
    system = System(lab, "alertmanager")
    address = lab.address()
    files = [f"--config.file={config}", f"--storage.path={system.home}/data"]
    command = [f"{peers}/prometheus-alertmanager", *files, f"--web.listen-address={address}", "--cluster.listen-address="]
    # Debian's build reads its templates from /usr/share, so one that was only unpacked gets mounts of its own.
    shared = Path(peers).parent / "share"
    if shared != Path("/usr/share") and (shared / "prometheus/alertmanager").is_dir():
        script = 'mount --bind "$0" /usr/share && exec "$@"'
        command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, str(shared), *command]
    return single_server(system, address, command)


def thanos_querier(system: System, peers: str, endpoints: Sequence[str], *flags: str) -> System:
    """Adds a Thanos Querier to a system, and waits until all its processes are ready."""
    address = system.lab.address()
    listen = [f"--http-address={address}", f"--grpc-address={system.lab.address()}"]
    stores = [f"--endpoint={endpoint}" for endpoint in endpoints]
    system.url = system.serve("query", address, [f"{peers}/thanos", "query", *listen, *stores, *flags])
    system.wait_ready()
    return system


def thanos_receive(lab: Lab, peers: str, nodes: int = COPIES) -> System:
    system = System(lab, "thanos")
    endpoints = [lab.address() for _ in range(nodes)]
    ring = json.dumps([{"endpoints": endpoints}])
    for number, endpoint in enumerate(endpoints):
        address, writes = lab.address(), lab.address()
        flags = [f"--http-address={address}", f"--grpc-address={endpoint}", f"--remote-write.address={writes}"]
        flags += [f"--receive.capnproto-address={lab.address()}", f"--receive.local-endpoint={endpoint}"]
        flags += [f"--receive.hashrings={ring}", f"--receive.replication-factor={COPIES}", f'--label=replica="{number}"']
        system.serve(f"receive-{number}", address, [f"{peers}/thanos", "receive", f"--tsdb.path={system.home}/{number}", *flags])
        system.write_urls.append(f"http://{writes}/api/v1/receive")
    # Receivers add both labels, and the querier removes those of replicas.
    return thanos_querier(system, peers, endpoints, "--query.replica-label=replica", "--query.replica-label=tenant_id")
