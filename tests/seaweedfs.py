"""Uses SeaweedFS as the bucket: the doctor's probes, publishing, merging, verification, and a recovery without the disk.

usage: PYTHONPATH=bench python3 tests/seaweedfs.py NORN WEED
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import client

HOST = f"127.79.{os.getpid() >> 8 & 255}.{os.getpid() & 255 or 1}"
S3 = f"{HOST}:18333"
URL = f"http://{HOST}:19090"
ENVIRONMENT = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
BUCKET = "--objstore.config-file=bucket.yml"
HOURS = 36
# A condition that does not hold by then never will.
HANG_SECONDS = 300


@contextlib.contextmanager
def running(log_name: str, *command: str) -> Iterator[None]:
    with open(log_name, "w") as log, subprocess.Popen(command, env=ENVIRONMENT, stdout=log, stderr=log) as process:
        try:
            yield
        finally:
            process.terminate()


def run(*command: str) -> bool:
    return subprocess.run(command, env=ENVIRONMENT, check=False).returncode == 0


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + HANG_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if holds():
                return
        time.sleep(0.5)
    sys.exit(f"waited in vain for {what}; the logs are in {os.getcwd()}")


def has_merged() -> bool:
    return client.metric(URL, "norn_compactor_merge_jobs_done_total") > 0


def check(norn: str) -> None:
    server = [norn, "standalone", BUCKET, "--config.file=norn.yml", f"--web.listen-address={HOST}:19090"]
    server.append("--storage.log-shipping-interval=1s")
    assert run(norn, "doctor", BUCKET, "--config.file=norn.yml")
    now = int(time.time())
    samples = [[second, str(second % 1000)] for second in range(now - HOURS * 3600, now, 60)]
    points = [{"timeUnixNano": f"{second}000000000", "asInt": value} for second, value in samples]
    export = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "stored", "gauge": {"dataPoints": points}}]}]}]}
    with running("first.log", *server, "--data.dir=first"):
        until("Norn", lambda: client.get(f"{URL}/-/ready"))
        client.get(f"{URL}/v1/metrics", json.dumps(export).encode(), {"Content-Type": "application/json"})
        until("a merge", has_merged)
    assert "lacks a capability" not in Path("first.log").read_text()
    assert run(norn, "bucket", "verify", "--all", BUCKET)
    assert run(norn, "recover", "bucket", BUCKET, "--yes")
    with running("second.log", *server, "--data.dir=second"):
        until("the recovery", lambda: client.get(f"{URL}/-/ready"))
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
    with running("weed.log", weed, "server", *flags):
        until("the bucket", lambda: run(*signed, "-X", "PUT", f"http://{S3}/norn"))
        check(norn)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
