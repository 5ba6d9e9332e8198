"""Presigns the URLs of a term's objects, which are next to the namespace's backups. Only the keys need requests."""

import datetime as dt
import hashlib
import secrets
from collections.abc import Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.errors import BackupError
from cluster.data.leases.fences import Fence, Witness
from cluster.data.repositories.bucket import BucketError, content_md5
from cluster.data.repositories.presigning import presigned
from cluster.data.repositories.repository import Bucket, declared_repository
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound

LEASE, REVOCATION, TRIAL = "lease", "revocation", "trial"
OVERFLOW = "overflow"
"""The federation creates this object. While it has the content FULL, it stands for a constant renewal of the lease."""
UNUSED, FULL = b"unused\n", b"full\n"
LEASE_BYTES = 32
FIXED_LEASE, REVOKED = b"renewed\n", b"revoked\n"
_SEALED = b"not revoked: "
SILENT_MARK = b"silent"
"""Begins the lease object if a node has written it whose Pods run although its cluster may take it for dead."""


def seal_term(term: str) -> str:
    """
    Return the name under which the seal is stored, which is the same for all terms of an application.

    The seal is stored as the revocation of that name, because `provision backup rewind` never goes back to an earlier
    version of a revocation.
    """
    return f"{term.rpartition('-')[0]}-all"


def new_seal(term: str) -> bytes:
    return _SEALED + f"{term} {secrets.token_hex(16)}\n".encode()


def sealed_term(seal: bytes | None) -> str:
    """Return the term for which the seal was written, or an empty string if it is missing or revoked."""
    if seal is None or not seal.startswith(_SEALED):
        return ""
    return seal.removeprefix(_SEALED).partition(b" ")[0].decode(errors="replace")


def seal_of(stamped: bytes | None) -> str:
    """Identify one write of the seal. A restored version is another write."""
    return hashlib.sha256(stamped).hexdigest()[:32] if stamped else ""


_OVERFLOWED = SILENT_MARK + FULL


def is_full(overflow: bytes | None) -> bool:
    return overflow is not None and overflow.startswith(FULL)


def renewals_in(lease: bytes | None, overflow: bytes | None) -> bytes | None:
    """
    Return what changes with each renewal in the bucket, or None if an object is missing, which proves nothing.

    After an overflow, nodes renew without writing. So each read must then count as a write by a silent node.
    """
    if is_full(overflow):
        return _OVERFLOWED + secrets.token_bytes(16)
    return None if lease is None or overflow is None else lease + overflow


def has_overflowed(renewals: bytes | None) -> bool:
    return renewals is not None and renewals.startswith(_OVERFLOWED)


def may_be_from_silent_node(lease: bytes | None) -> bool:
    """Return whether the lease object has the mark, or cannot have one because of Object Lock."""
    return lease is not None and lease.startswith((SILENT_MARK, FIXED_LEASE))


@dataclass(frozen=True, slots=True)
class TermObjects:
    bucket: Bucket
    term: str
    region: str = ""
    """The region that the server has asked for."""

    @property
    def of_seal(self) -> "TermObjects":
        return TermObjects(self.bucket, seal_term(self.term), self.region)

    def url(self, method: str, name: str, now: dt.datetime, body: bytes = b"") -> str:
        """Presign a request for an object. With `body`, the URL uploads nothing else."""
        return self._url(method, name, now, {"content-md5": content_md5(body)} if body else {})

    def witness(self, now: dt.datetime) -> Witness:
        return Witness(
            put_lease=self._url("PUT", LEASE, now, {"content-length": str(LEASE_BYTES)}),
            put_fixed_lease=self.url("PUT", LEASE, now, FIXED_LEASE),
            get_lease=self.url("GET", LEASE, now),
            get_revocation=self.url("GET", REVOCATION, now),
            get_seal=self.of_seal.url("GET", REVOCATION, now),
            put_overflow=self.url("PUT", OVERFLOW, now, FULL),
            get_overflow=self.url("GET", OVERFLOW, now),
            ca=self.bucket.ca,
        )

    def _url(self, method: str, name: str, now: dt.datetime, headers: Mapping[str, str]) -> str:
        return presigned(self.bucket, method, f"fencing/{self.term}/{name}", now, headers, self.region)


def term_objects(repository: str, secret: Object, namespace: str, term: str, region: str = "") -> TermObjects:
    """Return the objects of a term in the namespace's repository. Raises BucketError."""
    try:
        location = declared_repository(repository, secret).of(namespace).location
    except BackupError as error:
        raise BucketError(str(error)) from error
    if not isinstance(location, Bucket):
        raise BucketError("the repository is not in an S3 bucket")
    return TermObjects(location, term, region)


async def objects_of(client: ApiClient, fence: Fence) -> TermObjects:
    """Return the objects of the fence's term, with the keys in its own cluster. Raises ApiError or BucketError."""
    try:
        secret = await client.get(resources.SECRETS, fence.secret_name, namespace=fence.namespace)
    except NotFound as error:
        raise BucketError(f"the cluster has no Secret {fence.secret_name}") from error
    return term_objects(fence.repository, secret, fence.namespace, fence.term, fence.region)


async def signed(client: ApiClient, fence: Fence) -> Fence:
    """Return the fence with today's URLs. Raises ApiError or BucketError."""
    objects = await objects_of(client, fence)
    return replace(fence, witness=objects.witness(utc_now()))
