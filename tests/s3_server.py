"""SeaweedFS as a real S3 server that checks signatures. It comes from the PATH, or else from conda-forge."""

import contextlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from botocore.exceptions import BotoCoreError, ClientError

from cluster.snapshots.s3 import S3Access, new_client
from tests.package_layers import CONDA_PREFIX, CondaForge
from tests.ports import free_ports
from tests.waiting import eventually

BUCKET = "backups"
ACCESS = S3Access(region="us-east-1", access_key_id="test", secret_access_key="secret-of-the-test")
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": ACCESS.access_key_id,
    "AWS_SECRET_ACCESS_KEY": ACCESS.secret_access_key,
    "AWS_DEFAULT_REGION": ACCESS.region,
    "AWS_EC2_METADATA_DISABLED": "true",
}
SECOND_KEYS = {"AWS_ACCESS_KEY_ID": "second", "AWS_SECRET_ACCESS_KEY": "second-secret-of-the-test"}


def offsite_settings(folder: Path, endpoint: str, secret: str = ACCESS.secret_access_key) -> dict[str, str]:
    """Write a credentials file, and return the value of `etcd.offsite`."""
    path = folder / "s3-credentials"
    path.write_text(f"[default]\naws_access_key_id = {ACCESS.access_key_id}\naws_secret_access_key = {secret}\n")
    return {"url": f"s3://{BUCKET}/hanse", "endpoint": endpoint, "credentials": str(path)}


@contextlib.contextmanager
def seaweedfs(folder: Path, address: str) -> Iterator[str]:
    """Yield the endpoint of a server with an empty BUCKET. `address` is on loopback or on a test's bridge."""
    if (program := shutil.which("weed")) is None:
        CondaForge(("seaweedfs",), with_dependencies=False, keep=("bin",)).install(folder / "root")
        program = str(folder / "root" / CONDA_PREFIX.lstrip("/") / "bin" / "weed")
    key = {"accessKey": ACCESS.access_key_id, "secretKey": ACCESS.secret_access_key}
    second = dict(zip(key, SECOND_KEYS.values(), strict=True))
    identity = {"name": "test", "credentials": [key, second], "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    names = [f"{part}.port{suffix}" for part in ("master", "volume", "filer", "s3") for suffix in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    argv = [program, "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]
    argv += ["-s3", f"-s3.ip.bind={address}", "-s3.config=s3.json", "-s3.port.iceberg=0", "-volume.max=50"]
    argv += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-master.volumeSizeLimitMB=512"]
    argv += [f"-{name}={port}" for name, port in ports.items()]
    endpoint = f"http://{address}:{ports['s3.port']}"

    def create_bucket() -> bool:
        assert server.poll() is None, (folder / "log").read_text()[-2000:]
        with (
            contextlib.suppress(BotoCoreError, ClientError),
            contextlib.closing(new_client(endpoint, ACCESS)) as client,
        ):
            return bool(client.create_bucket(Bucket=BUCKET))
        return False

    with (folder / "log").open("wb") as log, subprocess.Popen(argv, cwd=folder, stdout=log, stderr=log) as server:
        try:
            eventually(create_bucket, "SeaweedFS serves", timeout=180)
            yield endpoint
        finally:
            server.kill()
