"""The versions of a repository's objects, as the operator's machine reads and adds them. Nothing here deletes one."""

import contextlib
import datetime as dt
import email.utils
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from cluster.data.buckets.versions.rewinding import Version
from cluster.data.buckets.versions.settings import why_unversioned
from cluster.data.repositories.repository import REGION, Bucket
from cluster.snapshots.s3 import S3Access
from cluster.wording import printable
from provisioner.errors import ProvisionError
from provisioner.snapshots.s3 import s3_client


class VersionedRepository:
    """Its methods raise ProvisionError, and several threads can call them."""

    def __init__(self, location: Bucket, client: Any) -> None:
        _, self._bucket, self._prefix = location.parts
        self.location, self._client = location, client

    def require_versioning(self) -> dt.datetime:
        """Return the time on the server's clock, which also dates the versions."""
        documents: list[bytes] = []
        event = "after-call.s3.GetBucketVersioning"

        def keep(http_response: Any, **_: Any) -> None:
            documents.append(http_response.content)  # botocore drops the extensions of MinIO

        self._client.meta.events.register(event, keep)
        with self._translate_errors("read the bucket's versioning", "s3:GetBucketVersioning"):
            headers = self._client.get_bucket_versioning(Bucket=self._bucket)["ResponseMetadata"]["HTTPHeaders"]
            why, now = why_unversioned(documents[-1], self._prefix), email.utils.parsedate_to_datetime(headers["date"])
        self._client.meta.events.unregister(event, keep)
        if why:
            raise ProvisionError(
                f"cannot rewind {self.location}",
                why=f"{why}, so a rewind would destroy the current objects",
                next_step="If the bucket has kept versions before, enable versioning again. Otherwise it has none.",
            )
        return now

    def versions(self) -> list[Version]:
        with self._translate_errors("list the versions", "s3:ListBucketVersions"):
            pages = self._client.get_paginator("list_object_versions").paginate(
                Bucket=self._bucket, Prefix=self._prefix
            )
            return [
                Version(
                    entry["Key"].removeprefix(self._prefix),
                    entry["VersionId"],
                    entry["LastModified"],
                    entry["IsLatest"],
                    f"{entry['ETag']} {entry['Size']}" if part == "Versions" else None,
                )
                for page in pages
                for part in ("Versions", "DeleteMarkers")
                for entry in page.get(part, ())
            ]

    def restore(self, version: Version) -> str:
        """Let the server copy a version, and return the ID of the copy."""
        target = {"Bucket": self._bucket, "Key": self._prefix + version.name}
        with self._translate_errors(f"restore {version.name}", "s3:GetObjectVersion and s3:PutObject"):
            source = {**target, "VersionId": version.id}
            copy = self._client.copy_object(**target, CopySource=source, MetadataDirective="REPLACE")
        return str(copy.get("VersionId", ""))

    def hide(self, version: Version) -> None:
        with self._translate_errors(f"hide {version.name}", "s3:DeleteObject"):
            self._client.delete_object(Bucket=self._bucket, Key=self._prefix + version.name)

    @contextlib.contextmanager
    def _translate_errors(self, what: str, permissions: str) -> Iterator[None]:
        from botocore.exceptions import BotoCoreError, ClientError

        try:
            yield
        except (BotoCoreError, ClientError, KeyError, ValueError) as error:
            raise ProvisionError(
                f"cannot {what} in {self.location}",
                why=printable(str(error)),
                next_step=f"Check the URL, and that the keys have {permissions}. Then run the same command again.",
            ) from error


@contextlib.contextmanager
def versioned_repository(location: Bucket) -> Iterator[VersionedRepository]:
    variables = location.variables
    with tempfile.TemporaryDirectory() as folder:
        (ca := Path(folder, "ca.crt")).write_text(location.ca)
        access = S3Access(region=variables.get(REGION, ""), ca=str(ca) if location.ca else "")
        if "AWS_SESSION_TOKEN" not in variables:  # boto3 reads temporary keys from the environment
            key, secret = variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]
            access = replace(access, access_key_id=key, secret_access_key=secret)
        with contextlib.closing(s3_client(location.parts[0], access)) as client:
            yield VersionedRepository(location, client)
