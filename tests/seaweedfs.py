"""Uses SeaweedFS as the bucket: the doctor's probes, publishing, merging, verification, and a recovery without the disk.

usage: PYTHONPATH=bench python3 tests/seaweedfs.py NORN WEED
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from harness import client
from harness.processes import Lab
from harness.servers import Servers, choose_host

HOST = choose_host()
S3 = f"{HOST}:18333"
URL = f"http://{HOST}:19090"
BUCKET = "--objstore.config-file=bucket.yml"
HOURS = 36


def run(servers: Servers, *command: str) -> bool:
    return subprocess.run(command, env=servers.variables, timeout=servers.wait_seconds_max, check=False).returncode == 0


def has_merged() -> bool:
    return client.metric(URL, "norn_compactor_merge_jobs_done_total") > 0


def check(servers: Servers, norn: str) -> None:
    server = [norn, "standalone", BUCKET, "--config.file=norn.yml", f"--web.listen-address={HOST}:19090"]
    server.append("--storage.log-shipping-interval=1s")
    assert run(servers, norn, "doctor", BUCKET, "--config.file=norn.yml")
    now = int(time.time())
    samples = [[second, str(second % 1000)] for second in range(now - HOURS * 3600, now, 60)]
    points = [{"timeUnixNano": f"{second}000000000", "asInt": value} for second, value in samples]
    export = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "stored", "gauge": {"dataPoints": points}}]}]}]}
    servers.spawn("first", [*server, "--data.dir=first"])
    servers.wait("Norn", lambda: client.get(f"{URL}/-/ready"))
    client.get(f"{URL}/v1/metrics", json.dumps(export).encode(), {"Content-Type": "application/json"})
    servers.wait("a merge", has_merged)
    servers.terminate("first")
    assert "lacks a capability" not in servers.log("first")
    assert run(servers, norn, "bucket", "verify", "--all", BUCKET)
    assert run(servers, norn, "recover", "bucket", BUCKET, "--yes")
    servers.spawn("second", [*server, "--data.dir=second"])
    servers.wait("the recovery", lambda: client.get(f"{URL}/-/ready"))
    assert client.ask(URL, "query", query=f"stored[{HOURS + 1}h]")["result"][0]["values"] == samples
    print(f"all {len(samples)} samples came back from SeaweedFS")


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    norn, weed = map(os.path.abspath, sys.argv[1:])
    directory = tempfile.mkdtemp(prefix="norn-seaweedfs-")
    os.chdir(directory)
    identity = {"name": "norn", "credentials": [{"accessKey": "norn", "secretKey": "norn-secret"}], "actions": ["Admin"]}
    Path("s3.json").write_text(json.dumps({"identities": [identity]}))
    bucket = {"bucket": "norn", "endpoint": S3, "region": "us-east-1", "insecure": True}
    Path("bucket.yml").write_text(
        json.dumps({"type": "S3", "config": {**bucket, "access_key": "norn", "secret_key": "norn-secret"}})
    )
    Path("norn.yml").write_text("scrape_configs: []")
    flags = [
        f"-ip={HOST}",
        f"-ip.bind={HOST}",
        "-dir=.",
        "-master.telemetry=false",
        "-master.volumeSizeLimitMB=64",
        "-volume.max=32",
    ]
    flags += ["-s3", "-s3.port=18333", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]
    signed = ["curl", "-sf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "norn:norn-secret"]
    with Lab(home=Path(directory), poll_seconds=0.5) as lab:
        servers = Servers(lab)
        servers.spawn("weed", [weed, "server", *flags])
        servers.wait("the bucket", lambda: run(servers, *signed, "-X", "PUT", f"http://{S3}/norn"))
        check(servers, norn)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
