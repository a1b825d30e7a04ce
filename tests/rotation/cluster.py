"""A cluster with TLS on MinIO, two hubs that read it, and a standalone server. All their secrets are in the directory `secret`."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from harness.processes import Lab
from harness.servers import Servers

from . import pki, table
from .peers import BUCKET_PORT, MAIL_PORT, MINIO_PORT, PEER_PORT, Peers
from .table import SERVER_TLS, TLS, Tree

# Each ingester gets the bucket's keys in another way. The other roles do as the first.
INGESTERS = {
    "ingester-file": {},
    "ingester-profile": {"AWS_SHARED_CREDENTIALS_FILE": "secret/credentials"},
    "ingester-directory": {"NORN_AWS_KEYS_DIR": "secret"},
}
MEMBERS = [*INGESTERS, *pki.ROLES[1:]]
HUBS = ["querier-clusters", "querier-thanos"]
NEWCOMER = "querier-new"
STANDALONE = "standalone"
FIRST_PORT = 19000
GLOBAL_PORT = 19100
ROLE_FLAGS = {
    "ruler": ["--rules.alert.resend-delay=1s"],
    # The blocks of the load stay far below this size.
    "compactor": ["--storage.tsdb.retention.size=1MB", "--storage.deletion-delay=5s"],
}
ROUTE = {"receiver": "all", "group_wait": "1s", "group_interval": "2s", "repeat_interval": "2s"}


def write(path: Path | str, content: object) -> None:
    Path(path).write_text(content if isinstance(content, str) else json.dumps(content))


class Cluster(Servers):
    def __init__(self, lab: Lab, norn: Path, peers: Peers) -> None:
        super().__init__(lab)
        self.norn = norn
        self.peers = peers
        self.host = peers.host
        self.rows = set(INGESTERS)
        # Access key, secret key and session token, by ingester and generation.
        self.keys: dict[tuple[str, str], list[str]] = {}

    def address(self, name: str, offset: int = 1) -> str:
        return f"{self.host}:{FIRST_PORT + 3 * [*MEMBERS, *HUBS, NEWCOMER, STANDALONE].index(name) + offset}"

    def url(self, name: str) -> str:
        return f"http://{self.address(name)}"

    def peer_url(self, row: str) -> str:
        return f"https://{self.host}:{PEER_PORT}/{row}"

    def start_bucket(self) -> None:
        """Starts MinIO on a small volume of its own."""
        script = 'mkdir volume && mount -t tmpfs -o size=128m none volume && mkdir -p volume/data/norn && exec "$@"'
        self.start_minio(
            "volume/data", f"{self.host}:{MINIO_PORT}", ["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh"]
        )

    def volume(self) -> Path:
        return Path(f"/proc/{self.running['minio'].pid}/cwd/volume")

    def issue_bucket_keys(self, generation: str) -> None:
        command = ["curl", "-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:sts", "--user", "norn:norn-secret"]
        command += ["--data", "Action=AssumeRole&Version=2011-06-15", f"http://{self.host}:{MINIO_PORT}/"]
        for name in INGESTERS:
            text = subprocess.check_output(command, text=True)
            keys = [re.findall(f"<{tag}>([^<]*)", text)[0] for tag in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
            self.keys[name, generation] = keys
            self.peers.bucket_keys[keys[0]] = name, generation

    def describe_bucket(self, keys: list[str]) -> Tree:
        config: Tree = {"bucket": "norn", "endpoint": f"{self.host}:{BUCKET_PORT}", "region": "us-east-1"}
        config["http_config"] = {"tls_config": {"ca_file": "secret/ca.crt"}}
        return {"type": "S3", "config": config | dict(zip(["access_key", "secret_key", "session_token"], keys))}

    def mount(self, own: str, trusted: list[str]) -> None:
        """Replaces all secrets at once, as Kubernetes does."""
        folder = Path(tempfile.mkdtemp(dir="."))
        shutil.copytree(own, folder, dirs_exist_ok=True)
        write(folder / "ca.crt", "".join(Path(one, "ca.crt").read_text() for one in trusted))
        write(folder / "cluster.key", "\n".join(f"the-{one}-key-of-the-cluster" for one in dict.fromkeys([own, *trusted])))
        write(folder / "jwks.json", {"keys": [pki.describe_key(one) for one in trusted]})
        write(folder / "bucket.yml", self.describe_bucket(self.keys["ingester-file", own]))
        variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
        profile = [f"{name.lower()}={value}" for name, value in zip(variables, self.keys["ingester-profile", own])]
        write(folder / "credentials", "\n".join(["[default]", *profile]))
        for name, value in zip(variables, self.keys["ingester-directory", own]):
            write(folder / name, value)
        for row in self.rows:
            write(folder / f"{row}.FILE", f"{own}-secret-{row}")
            write(folder / f"{row}.LINK", f"{self.peer_url(row)}/{own}-secret")
            write(folder / f"{row}.KUBECONFIG", self.describe_kubeconfig(row, own))
        os.symlink(folder, "next")
        os.replace("next", "secret")

    def describe_kubeconfig(self, row: str, own: str) -> Tree:
        user = {"token": f"{own}-secret", "client-certificate": "peer.crt", "client-key": "peer.key"}
        return {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": self.peer_url(row), "certificate-authority": "ca.crt"}}],
            "users": [{"name": "test", "user": user}],
        }

    def add_row(self, row: str, template: object) -> Any:
        """Returns the settings of a row with its files and its URL, and expects requests of it from now on."""
        row = row.replace("*", "any")
        self.rows.add(row)
        text = re.sub("FILE|LINK|KUBECONFIG", rf"secret/{row}.\g<0>", json.dumps(template))
        return json.loads(text.replace("PEER", self.peer_url(row)).replace("ROW", row))

    def configure_clients(self) -> None:
        target = {"scheme": "https", "tls_config": TLS, "static_configs": [{"targets": [f"{self.host}:{PEER_PORT}"]}]}
        job = {**target, "job_name": "ROW", "metrics_path": "/ROW/metrics"}
        remote = {"url": "PEER/write", "tls_config": TLS, "queue_config": {"batch_send_deadline": "2s"}}
        jobs = [self.add_row(f"scrape.{key}", job | row) for key, row in table.HTTP_CLIENTS.items()]
        jobs += [self.add_row(key, {"job_name": key, key.split(".")[0]: [row]}) for key, row in table.DISCOVERIES.items()]
        alertmanager = self.add_row("alerting", {**target, "path_prefix": "/ROW", "bearer_token_file": "FILE"})
        config = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "2s", "external_labels": {"cluster": "test"}},
            "storage": {"tsdb": {"out_of_order_time_window": "1h"}},
            "rule_files": ["rules.yml"],
            "scrape_configs": jobs,
            "remote_write": [self.add_row(f"write.{key}", remote | row) for key, row in table.HTTP_CLIENTS.items()],
            "alerting": {"alertmanagers": [alertmanager]},
        }
        write("prometheus.yml", config)
        rules = [{"record": "total", "expr": "sum(count_over_time(pushed[1h]))"}, {"alert": "Always", "expr": "vector(1)"}]
        write("rules.yml", {"groups": [{"name": "test", "rules": rules}]})

    def configure_receivers(self) -> None:
        defaults: Tree = {"smtp_smarthost": f"{self.host}:{MAIL_PORT}", "http_config": {"tls_config": TLS}}
        rows = dict(table.RECEIVERS)
        for key, (value, row) in table.RECEIVER_DEFAULTS.items():
            defaults[key.split(".")[1]] = self.add_row(key, value)
            rows[key] = row
        receiver: Tree = {"name": "all"}
        for key, row in rows.items():
            receiver.setdefault(f"{key.split('.')[0]}_configs", []).append(self.add_row(key, row))
        write("routing.yml", {"global": defaults, "route": ROUTE, "receivers": [receiver]})

    def configure_standalone(self) -> None:
        """Takes the default token of Slack, which excludes the cluster's default URL, and the operator's resources."""
        defaults = self.add_row("slack.slack_app_token_file", {"slack_app_url": "PEER", "slack_app_token_file": "FILE"})
        receiver = {"name": "all", "slack_configs": [{"http_config": {"tls_config": TLS}}]}
        write("slack.yml", {"global": defaults, "route": ROUTE, "receivers": [receiver]})
        operator = {"kubeconfig_file": "KUBECONFIG", "namespace": "test", "rule_selector": {}}
        norn = {"alertmanager": {"config_file": "slack.yml"}, "operator": self.add_row("norn.operator.kubeconfig_file", operator)}
        write("standalone.yml", {"global": {"evaluation_interval": "2s"}, "rule_files": ["rules.yml"], "norn": norn})

    def start_standalone(self) -> None:
        flags = ["--config.file=standalone.yml", f"--web.listen-address={self.address(STANDALONE)}"]
        self.spawn(STANDALONE, [str(self.norn), "standalone", *flags])

    def start_member(self, name: str) -> None:
        role = name.split("-")[0]
        tls = {"ca_file": "secret/ca.crt", "cert_file": f"secret/{role}.crt", "key_file": f"secret/{role}.key"}
        ingesters = [{"name": one, "address": self.address(one, 0)} for one in INGESTERS]
        listeners = {f"{kind}_listen_address": self.address(name, n) for n, kind in enumerate(["grpc", "http", "otlp"])}
        norn: Tree = {
            "cluster": {"name": "test", "shards": 3, "ingesters": ingesters, "key_file": "secret/cluster.key", "tls": tls},
            "node": {"name": name, "zone": name, **listeners},
            "storage": {"path": name, "block_duration": "20s", "log_shipping_interval": "2s"},
        }
        variables = INGESTERS.get(name, {})
        norn |= {"objstore": self.describe_bucket([])} if variables else {"objstore_file": "secret/bucket.yml"}
        if name == "alertmanager":
            norn["alertmanager"] = {"config_file": "routing.yml"}
        if name == "querier":
            norn["global"] = {"listen_address": f"{self.host}:{GLOBAL_PORT}", "tls": SERVER_TLS}
        write(f"{name}.yml", {"norn": norn})
        flags = ["--config.prometheus-file=prometheus.yml", *ROLE_FLAGS.get(role, [])]
        self.spawn(name, [str(self.norn), role, f"--config.file={name}.yml", *flags], variables)

    def start_hubs(self) -> None:
        write("web.yml", {"tls_server_config": {**SERVER_TLS, "client_auth_type": "RequireAndVerifyClientCert"}})
        issuer = {"url": pki.ISSUER, "audience": "norn", "jwks_file": "secret/jwks.json"}
        grant = {"issuer": "test", "group": "readers", "tenants": "all", "may": ["read"]}
        write("access.yml", {"issuers": {"test": issuer}, "grants": [grant]})
        entry = {"name": "test", "addresses": [f"{self.host}:{GLOBAL_PORT}"], "tls": TLS}
        for name in HUBS:
            node = {"name": name, "http_listen_address": self.address(name), "grpc_listen_address": self.address(name, 0)}
            write(f"{name}.yml", {"norn": {"node": node, "access_file": "access.yml", "global": {name.split("-")[1]: [entry]}}})
            self.spawn(name, [str(self.norn), "querier", f"--config.file={name}.yml", "--web.config.file=web.yml"])
