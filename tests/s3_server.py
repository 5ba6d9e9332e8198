"""SeaweedFS and MinIO as real S3 servers that check signatures. They come from the PATH, or else from conda-forge."""

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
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
POLICY = Path(__file__).parents[1] / "docs/examples/backup-policy.json"
SECOND_KEYS = {"AWS_ACCESS_KEY_ID": "second", "AWS_SECRET_ACCESS_KEY": "second-secret-of-the-test"}


def offsite_settings(folder: Path, endpoint: str, secret: str = ACCESS.secret_access_key) -> dict[str, str]:
    """Write a credentials file, and return the value of `etcd.offsite`."""
    path = folder / "s3-credentials"
    path.write_text(f"[default]\naws_access_key_id = {ACCESS.access_key_id}\naws_secret_access_key = {secret}\n")
    return {"url": f"s3://{BUCKET}/hanse", "endpoint": endpoint, "credentials": str(path)}


@contextlib.contextmanager
def seaweedfs(folder: Path, address: str) -> Iterator[str]:
    """Yield the endpoint of a server with an empty BUCKET. `address` is on loopback or on a test's bridge."""
    program = _program("weed", "seaweedfs", folder)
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
    with _serving(argv, folder, f"http://{address}:{ports['s3.port']}", {}) as endpoint:
        yield endpoint


@contextlib.contextmanager
def minio(folder: Path) -> Iterator[str]:
    """Yield the endpoint of a server on loopback with an empty BUCKET."""
    port, console = free_ports(2)
    argv = [_program("minio", "minio-server", folder), "server", "--quiet", "--certs-dir=certs", "data"]
    argv += [f"--address=127.0.0.1:{port}", f"--console-address=127.0.0.1:{console}"]
    variables = {"MINIO_ROOT_USER": ACCESS.access_key_id, "MINIO_ROOT_PASSWORD": ACCESS.secret_access_key}
    variables |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CI_CD": "on", "HOME": str(folder)}
    with _serving(argv, folder, f"http://127.0.0.1:{port}", variables) as endpoint:
        yield endpoint


def minio_client(folder: Path, endpoint: str) -> Callable[..., str]:
    """Return a function that runs `mc` as the server's administrator, for whom the server is called `store`."""
    program, address = _program("mc", "minio-client", folder), endpoint.removeprefix("http://")
    alias = f"http://{ACCESS.access_key_id}:{ACCESS.secret_access_key}@{address}"
    variables = {"MC_HOST_store": alias, "MC_CONFIG_DIR": str(folder / "mc"), "MC_UPDATE": "off", "PATH": os.defpath}

    def run(*arguments: str) -> str:
        done = subprocess.run([program, *arguments], env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def add_user(mc: Callable[..., str], name: str, policy: Path) -> dict[str, str]:
    """Return the keys of a new user of MinIO."""
    mc("admin", "user", "add", "store", name, f"secret-of-{name}")
    mc("admin", "policy", "create", "store", name, str(policy))
    mc("admin", "policy", "attach", "store", name, f"--user={name}")
    return {"AWS_ACCESS_KEY_ID": name, "AWS_SECRET_ACCESS_KEY": f"secret-of-{name}"}


def protect_bucket(mc: Callable[..., str], folder: Path, name: str, *, locked: bool = True) -> dict[str, str]:
    """Create a bucket as the manual describes, and return its keys."""
    mc("mb", "--with-lock" if locked else "--with-versioning", f"store/{name}")
    mc("ilm", "rule", "add", "--noncurrent-expire-days=30", "--expire-delete-marker", f"store/{name}")
    (policy := folder / f"{name}.json").write_text(POLICY.read_text().replace(":::backups", f":::{name}"))
    return add_user(mc, name, policy)


def delete_all(endpoint: str, keys: Mapping[str, str], name: str) -> None:
    """Delete whatever a test bucket lets these keys delete, in each way that its clients offer."""
    access = S3Access(region=ACCESS.region, **{key.lower().removeprefix("aws_"): value for key, value in keys.items()})
    rule = {"Status": "Enabled", "Filter": {"Prefix": ""}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}

    def attempt(request: Callable[..., object], **arguments: object) -> None:
        with contextlib.suppress(ClientError):
            request(Bucket=name, **arguments)

    def force(request, **_) -> None:
        request.headers["x-minio-force-delete"] = "true"

    with contextlib.closing(new_client(endpoint, access)) as client:
        attempt(client.put_bucket_versioning, VersioningConfiguration={"Status": "Suspended"})
        attempt(client.put_bucket_lifecycle_configuration, LifecycleConfiguration={"Rules": [rule]})
        pages = client.get_paginator("list_object_versions").paginate(Bucket=name)
        versions = [(each["Key"], each["VersionId"]) for page in pages for each in page.get("Versions", ())]
        for key, version in versions:
            attempt(client.delete_object, Key=key, VersionId=version)
        for key in dict(versions):
            attempt(client.delete_object, Key=key)
        client.meta.events.register("before-sign.s3", force)
        for key in dict(versions):
            attempt(client.delete_object, Key=key)
        attempt(client.delete_bucket)


def _program(name: str, package: str, folder: Path) -> str:
    if (program := shutil.which(name)) is None:
        root = folder / package / "root"  # a server and its client share the folder
        CondaForge((package,), with_dependencies=False, keep=("bin",)).install(root)
        program = str(root / CONDA_PREFIX.lstrip("/") / "bin" / name)
    return program


@contextlib.contextmanager
def _serving(argv: list[str], folder: Path, endpoint: str, variables: Mapping[str, str]) -> Iterator[str]:
    def create_bucket() -> bool:
        assert server.poll() is None, (folder / "log").read_text()[-2000:]
        with (
            contextlib.suppress(BotoCoreError, ClientError),
            contextlib.closing(new_client(endpoint, ACCESS)) as client,
        ):
            return bool(client.create_bucket(Bucket=BUCKET))
        return False

    with (
        (folder / "log").open("wb") as log,
        subprocess.Popen(argv, cwd=folder, env={**os.environ, **variables}, stdout=log, stderr=log) as server,
    ):
        try:
            eventually(create_bucket, f"{Path(argv[0]).name} serves", timeout=180)
            yield endpoint
        finally:
            server.kill()
