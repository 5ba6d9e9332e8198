"""
Store encrypted files in an S3 or S3-compatible bucket. boto3 is imported lazily, because that takes half a second.

SHA-256 checksums are sent only to Amazon, because Wasabi, R2, B2 and others reject them or the trailers that carry
them. Those servers get Content-MD5, without which buckets with Object Lock reject uploads.
"""

import base64
import contextlib
import datetime as dt
import hashlib
import os
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from pathlib import Path
from typing import Any

from cluster.net.buckets import in_region, is_amazon, region_of
from cluster.net.proxy_environment import proxy_for
from cluster.process.atomic_file import rename_durably

SCHEME = "s3://"
RETRY_DELAYS = (1.0, 1.0, 2.0, 4.0)
"""Seconds. Some servers allow only one write to an object in each second."""


class S3Error(RuntimeError):
    """A request to the bucket failed."""


@dataclass(frozen=True, kw_only=True, slots=True)
class S3Access:
    """What is empty is left to boto3, which reads the environment, ~/.aws and the instance role."""

    region: str = ""
    ca: str = ""
    """The file with the CA certificate that verifies the server."""
    access_key_id: str = ""
    secret_access_key: str = field(default="", repr=False)


class BucketFolder:
    """The objects below `s3://BUCKET/PREFIX`. Its methods raise the error of `_error`."""

    def __init__(self, url: str, client: Any) -> None:
        self.bucket, self.prefix = bucket_and_prefix(url)
        self._client = client
        self._is_amazon = is_amazon(client.meta.endpoint_url)

    def __str__(self) -> str:
        return f"{SCHEME}{self.bucket}/{self.prefix}"

    def objects(self, *, recursive: bool = False) -> dict[str, dt.datetime]:
        """Return the name of each object, and the time of its upload according to the server's clock."""
        with self._translate_errors("list"):
            lister = self._client.get_paginator("list_objects_v2")
            pages = lister.paginate(Bucket=self.bucket, Prefix=self.prefix, **({} if recursive else {"Delimiter": "/"}))
            entries = [entry for page in pages for entry in page.get("Contents", ())]
        return {entry["Key"].removeprefix(self.prefix): entry["LastModified"] for entry in entries}

    def put(self, file: Path) -> None:
        """Upload a file atomically, under its own name."""
        extra = {"ChecksumAlgorithm": "SHA256"} if self._is_amazon else {}
        size = file.stat().st_size
        with self._translate_errors("put"):
            self._client.upload_file(str(file), self.bucket, self.prefix + file.name, ExtraArgs=extra)
            stored = self._client.head_object(Bucket=self.bucket, Key=self.prefix + file.name)["ContentLength"]
        if stored != size:
            self.delete(file.name)  # it would otherwise pass for a copy
            raise self._error(f"{file.name} is incomplete in {self}", f"{stored} of {size} bytes were stored")

    def fetch(self, name: str, folder: Path) -> Path:
        """Download an object into `folder` atomically."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder) as scratch, self._translate_errors("get"):
            partial = Path(scratch) / "partial"
            extra = {"ChecksumMode": "ENABLED"} if self._is_amazon else {}
            self._client.download_file(self.bucket, self.prefix + name, str(partial), ExtraArgs=extra)
            rename_durably(partial, target := folder / Path(name).name)
        return target

    def delete(self, name: str) -> None:
        with self._translate_errors("delete"):
            self._client.delete_object(Bucket=self.bucket, Key=self.prefix + name)

    def _error(self, what: str, why: str) -> Exception:
        return S3Error(f"{what}: {why}")

    @contextlib.contextmanager
    def _translate_errors(self, what: str) -> Iterator[None]:
        from boto3.exceptions import Boto3Error
        from botocore.exceptions import BotoCoreError, ClientError

        try:
            yield
        except (Boto3Error, BotoCoreError, ClientError) as error:
            server = "Amazon" if self._is_amazon else self._client.meta.endpoint_url
            raise self._error(f"cannot {what} snapshots in {self}", f"{server} returned: {error}") from error


def bucket_and_prefix(url: str) -> tuple[str, str]:
    """The prefix is empty or ends with a slash."""
    bucket, _, prefix = url.removeprefix(SCHEME).partition("/")
    return bucket, f"{prefix.strip('/')}/" if prefix.strip("/") else ""


def new_client(endpoint: str, access: S3Access) -> Any:
    """Raises ImportError without boto3."""
    import boto3
    from botocore.config import Config

    region = region_of(endpoint, access.region)
    endpoint = in_region(endpoint, region)
    proxy = proxy_for(endpoint, os.environ)  # boto3 itself ignores the networks in NO_PROXY
    config = Config(
        proxies=({"http": proxy, "https": proxy} if proxy else {}) if endpoint else None,
        connect_timeout=10,
        read_timeout=60,
        retries={"max_attempts": 3, "mode": "standard"},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    client = boto3.client(
        "s3",
        endpoint_url=endpoint or None,
        config=config,
        region_name=region or None,
        verify=access.ca or None,
        aws_access_key_id=access.access_key_id or None,
        aws_secret_access_key=access.secret_access_key or None,
    )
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
