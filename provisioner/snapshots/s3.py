"""
Store encrypted snapshots in an S3 or S3-compatible bucket.

boto3 finds the credentials and endpoint (environment, ~/.aws, instance role); they never pass through this module.
Uploads are already encrypted, so the bucket's owner sees only names and sizes. SHA-256 checksums are sent only to
Amazon, because Wasabi, R2, B2 and others reject them or the trailers that carry them. Those servers get Content-MD5,
without which buckets with Object Lock reject uploads.
"""

import base64
import contextlib
import hashlib
import tempfile
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from cluster.cli_support.extras import install_command
from cluster.snapshots.keep import Snapshot, parsed, surplus
from provisioner.errors import InventoryError, ProvisionError

SCHEME = "s3://"
RETRY_DELAYS = (1.0, 1.0, 2.0, 4.0)
"""Seconds. Some servers allow only one write to an object in each second."""


class S3Folder:
    """A snapshot location in a bucket. Raises InventoryError for an invalid `s3://BUCKET/PREFIX` or without boto3."""

    def __init__(self, url: str, *, endpoint: str = "") -> None:
        self.bucket, self.prefix = split_url(url)
        self._client = s3_client(endpoint)
        self._is_amazon = is_amazon(self._client.meta.endpoint_url)

    def __str__(self) -> str:
        return f"{SCHEME}{self.bucket}/{self.prefix}"

    def snapshots(self, cluster: str = "") -> list[Snapshot]:
        """List the snapshots of one or all clusters, oldest first. `path` is only the name. Raises ProvisionError."""
        snapshots = []
        with self._translate_errors("list"):
            lister = self._client.get_paginator("list_objects_v2")
            pages = lister.paginate(Bucket=self.bucket, Prefix=self.prefix, Delimiter="/")  # skip subdirectories
            for page in pages:
                for entry in page.get("Contents", ()):
                    snapshot = parsed(Path(entry["Key"].removeprefix(self.prefix)))
                    if snapshot is not None and snapshot.cluster == (cluster or snapshot.cluster):
                        snapshots.append(snapshot)
        return sorted(snapshots, key=lambda candidate: (candidate.taken, candidate.revision))

    def put(self, snapshot: Path) -> None:
        """Upload a snapshot atomically; Amazon verifies its SHA-256. Raises ProvisionError."""
        extra = {"ChecksumAlgorithm": "SHA256"} if self._is_amazon else {}
        with self._translate_errors("put"):
            self._client.upload_file(str(snapshot), self.bucket, self.prefix + snapshot.name, ExtraArgs=extra)
            stored = self._client.head_object(Bucket=self.bucket, Key=self.prefix + snapshot.name)["ContentLength"]
        if stored != snapshot.stat().st_size:
            raise ProvisionError(
                f"{snapshot.name} is incomplete in {self}",
                why=f"{stored} of {snapshot.stat().st_size} bytes were stored",
                next_step="Run it again.",
            )

    def fetch(self, name: str, folder: Path) -> Path:
        """Download a snapshot into `folder` atomically. Raises ProvisionError."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder) as scratch, self._translate_errors("get"):
            partial = Path(scratch) / "partial"
            extra = {"ChecksumMode": "ENABLED"} if self._is_amazon else {}
            self._client.download_file(self.bucket, self.prefix + name, str(partial), ExtraArgs=extra)
            return partial.rename(folder / name)

    def prune(self, cluster: str, keep: int) -> list[str]:
        """Delete the cluster's oldest snapshots beyond `keep` and return their names. Raises ProvisionError."""
        names = [snapshot.name for snapshot in surplus(self.snapshots(cluster), keep)]
        with self._translate_errors("delete"):
            for name in names:
                self._client.delete_object(Bucket=self.bucket, Key=self.prefix + name)
        return names

    @contextlib.contextmanager
    def _translate_errors(self, what: str) -> Iterator[None]:
        from boto3.exceptions import Boto3Error
        from botocore.exceptions import BotoCoreError, ClientError

        try:
            yield
        except (Boto3Error, BotoCoreError, ClientError) as error:
            server = "Amazon" if self._is_amazon else self._client.meta.endpoint_url
            raise ProvisionError(
                f"cannot {what} snapshots in {self}",
                why=f"{server} returned: {error}",
                next_step="Check bucket, credentials (AWS_PROFILE or AWS_ACCESS_KEY_ID in the environment) and "
                "--s3-endpoint, then run again.",
            ) from error


def is_amazon(url: str) -> bool:
    host = (urlsplit(url).hostname or "").removesuffix(".cn")
    return host.endswith((".amazonaws.com", ".amazonaws.eu"))


def split_url(url: str) -> tuple[str, str]:
    """Return the bucket and the prefix, which is empty or ends with a slash. Raises InventoryError."""
    bucket, _, prefix = url.removeprefix(SCHEME).partition("/")
    if not url.startswith(SCHEME) or not bucket:
        raise InventoryError(
            f"{url} is not a valid S3 location",
            why="expected s3://BUCKET or s3://BUCKET/PREFIX",
            next_step="Correct the URL. For a server other than Amazon S3, use --s3-endpoint.",
        )
    return bucket, f"{prefix.strip('/')}/" if prefix.strip("/") else ""


def s3_client(endpoint: str) -> Any:
    try:
        import boto3  # imported lazily, because it takes half a second
        from botocore.config import Config
    except ImportError as error:
        raise InventoryError(
            "cannot use S3",
            why="the package boto3 is not installed",
            next_step=f"Install it: `{install_command('s3')}`.",
        ) from error
    config = Config(
        connect_timeout=10,
        read_timeout=60,
        retries={"max_attempts": 3, "mode": "standard"},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    client = boto3.client("s3", endpoint_url=endpoint or None, config=config)
    client.meta.events.register("needs-retry.s3", _delay_if_throttled)
    if not is_amazon(client.meta.endpoint_url):
        for operation in ("PutObject", "UploadPart"):
            client.meta.events.register(f"before-call.s3.{operation}", _add_content_md5)
    return client


def _delay_if_throttled(response: Any, attempts: int, **_: Any) -> float | None:
    """Let botocore repeat a request after status 429, which its retry modes know only by Amazon's error codes."""
    is_throttled = response is not None and response[0].status_code == HTTPStatus.TOO_MANY_REQUESTS
    return RETRY_DELAYS[attempts - 1] if is_throttled and attempts <= len(RETRY_DELAYS) else None


def _add_content_md5(params: dict[str, Any], **_: Any) -> None:
    """Add the header to a botocore request, whose body is bytes or a seekable file."""
    body, digest = params["body"], hashlib.md5(usedforsecurity=False)
    if isinstance(body, bytes | bytearray):
        digest.update(body)
    else:
        start = body.tell()
        while block := body.read(1 << 20):
            digest.update(block)
        body.seek(start)
    params["headers"]["Content-MD5"] = base64.b64encode(digest.digest()).decode()
