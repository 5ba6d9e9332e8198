"""
The S3 object that holds a cluster's shared state: one line of JSON, then the encrypted archive.

The lock is part of the same object, and every write is conditional on the version that the writer read. A run whose
lock was removed therefore cannot overwrite the state.
"""

import json
from dataclasses import asdict, dataclass, field
from typing import Any

from cluster.stored_formats import SHARED_STATE, migrate_to_current, with_version_header
from provisioner.errors import InventoryError, ProvisionError
from provisioner.snapshots.s3 import s3_client, split_url
from provisioner.state import ClusterHome
from provisioner.state_files import known_format

_CONFLICTS = ("PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey")


class BucketError(ProvisionError):
    """The S3 server is unreachable or rejected a request."""


@dataclass(frozen=True, slots=True)
class Lock:
    id: str
    holder: str
    """The user, machine, process and command."""
    since: str


@dataclass(frozen=True, slots=True)
class Stored:
    revision: int
    """Increases whenever the files change."""
    lock: Lock | None
    archive: bytes = field(repr=False)
    """Empty after the cluster was destroyed."""
    etag: str = ""


class StateObject:
    """Raises InventoryError for an invalid URL or without boto3. Its methods raise BucketError."""

    def __init__(self, home: ClusterHome, url: str, endpoint: str) -> None:
        bucket, prefix = split_url(url)
        self._location = {"Bucket": bucket, "Key": f"{prefix}{home.path.parent.name}/{home.name}.state"}
        self._client = s3_client(endpoint)

    def __str__(self) -> str:
        return f"s3://{self._location['Bucket']}/{self._location['Key']}"

    def read(self) -> Stored | None:
        response = self._call("get_object", ("NoSuchKey",))
        if response is None:
            return None
        line, _, archive = response["Body"].partition(b"\n")
        try:
            with known_format():
                header = migrate_to_current(SHARED_STATE, json.loads(line), str(self))
            lock = Lock(**header["lock"]) if header["lock"] else None
            return Stored(int(header["revision"]), lock, archive, response["ETag"])
        except (ValueError, TypeError, KeyError) as error:
            raise InventoryError(
                f"{self} is not a shared state",
                why="its header is invalid",
                next_step="Check the URL, or restore an earlier version of the object.",
            ) from error

    def write(self, new: Stored, replacing: Stored | None) -> Stored | None:
        """Store `new` if the object is still `replacing`, or is absent for None. Return None otherwise."""
        condition = {"IfMatch": replacing.etag} if replacing else {"IfNoneMatch": "*"}
        if response := self._call("put_object", _CONFLICTS, Body=_encode(new), **condition):
            return Stored(new.revision, new.lock, new.archive, response["ETag"])
        # boto3 repeats a request whose response was lost, and the repetition conflicts with the first attempt.
        stored = self.read()
        return stored if stored and _encode(stored) == _encode(new) else None

    def require_conditional_writes(self, current: Stored) -> None:
        """Reject servers that ignore the conditions, and remove the object that was just created there."""
        for condition in ({"IfNoneMatch": "*"}, {"IfMatch": f'"{"0" * 32}"'}):
            if self._call("put_object", _CONFLICTS, Body=_encode(current), **condition):
                self._call("delete_object", ())
                raise InventoryError(
                    f"cannot share the state in {self}",
                    why="the server ignores If-Match or If-None-Match, so it cannot lock the state",
                    next_step="Use a server that supports conditional writes, or use `provision state export`.",
                )

    def _call(self, operation: str, expected: tuple[str, ...], **arguments: Any) -> dict[str, Any] | None:
        """Return the response, or None for an error with an `expected` code."""
        from botocore.exceptions import BotoCoreError, ClientError

        try:
            response: dict[str, Any] = getattr(self._client, operation)(**self._location, **arguments)
            return {**response, "Body": response["Body"].read()} if "Body" in response else response
        except (BotoCoreError, ClientError) as error:
            if isinstance(error, ClientError) and error.response["Error"].get("Code") in expected:
                return None
            raise BucketError(
                f"cannot access the shared state {self}",
                why=str(error),
                next_step="Check the bucket, the endpoint and your credentials (AWS_PROFILE or AWS_ACCESS_KEY_ID), "
                "then run again.",
            ) from error


def _encode(stored: Stored) -> bytes:
    header = {"revision": stored.revision, "lock": stored.lock and asdict(stored.lock)}
    return json.dumps(with_version_header(SHARED_STATE, header)).encode() + b"\n" + stored.archive
