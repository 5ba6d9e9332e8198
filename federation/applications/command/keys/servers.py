"""Recognizes the server of a bucket, and says how a namespace gets its own key there."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace

from cluster.data.repositories.bucket import BucketError, Response, send
from cluster.data.repositories.repository import Bucket
from cluster.data.waiting import for_each
from cluster.net.buckets import provider_of

MINIO_API = "minio/admin/v3"
_POLICY = "the policy that `federate bucket-keys --policy {namespace}` prints"
_OWN_BUCKET = "Create a bucket for {namespace}, and a key for only that bucket"
_REPLACE = (
    "run `federate bucket-keys --replace {namespace}` with the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
)
_MOVE = "run `federate protect {namespace} --bucket URL` with the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"


@dataclass(frozen=True, slots=True)
class Server:
    name: str
    own_key: str = f"Create a key with {_POLICY}"
    """How the user creates a key that reaches only one namespace's backups."""
    takes_policy: bool = True
    """False if the printed policy is known to fail."""
    needs_own_bucket: bool = False
    issues_keys: bool = False
    """Whether it has MinIO's administration API."""

    def advice(self, namespace: str, *, is_protected: bool = True) -> str:
        command = _REPLACE if is_protected and not self.needs_own_bucket else _MOVE
        return f"{self.own_key}. Then {command}.".format(namespace=namespace)


UNKNOWN = Server("", f"Create a key that reaches only {{namespace}}. If the server takes policies, use {_POLICY}")
MINIO = Server("MinIO", issues_keys=True)
_BY_BUCKET = Server("", _OWN_BUCKET, takes_policy=False, needs_own_bucket=True)
_GARAGE = replace(
    _BY_BUCKET,
    name="Garage",
    own_key=f"{_OWN_BUCKET}, with `garage bucket create {{namespace}} && garage key create {{namespace}} && "
    "garage bucket allow --read --write --key {namespace} {namespace}`",
)
_SEAWEEDFS = replace(
    _BY_BUCKET,
    name="SeaweedFS",
    own_key=f"{_OWN_BUCKET}, with `s3.bucket.create -name {{namespace}}` and `s3.configure -user {{namespace}} "
    "-buckets {namespace} -actions Read,Write,List -access_key ID -secret_key SECRET -apply` in `weed shell`",
)
_BY_PROVIDER = {
    server.name: server
    for server in (
        Server("Amazon S3"),
        Server("Wasabi"),
        Server("Backblaze B2", "Create an application key for only the folder of {namespace}", takes_policy=False),
        replace(_BY_BUCKET, name="Cloudflare R2"),
        replace(_BY_BUCKET, name="Hetzner", own_key="Create a project for {namespace}, with a bucket and a key"),
    )
}


async def identify(bucket: Bucket) -> Server:
    """
    Return the server, or UNKNOWN if it does not answer.

    Unless the host is a provider's, this sends one unsigned request, which MinIO denies in JSON. A proxy may
    replace the header `Server` or block that API, so either sign counts.
    """
    if provider := provider_of(bucket.url):
        return _BY_PROVIDER.get(provider, UNKNOWN)
    try:
        response = await send("GET", f"{bucket.parts[0]}/{MINIO_API}/info", bucket.ca)
    except BucketError:
        return UNKNOWN
    header = response.headers.get("Server", "")
    if minio_code(response) == "AccessDenied" or header == MINIO.name:
        return MINIO
    if header.startswith(_SEAWEEDFS.name):
        return _SEAWEEDFS
    return _GARAGE if b"Garage" in response.content else UNKNOWN


def minio_code(response: Response) -> str:
    """Return the code of an error of MinIO's administration API."""
    return match[1].decode() if (match := re.match(rb'\{"Code":"([A-Za-z]{1,50})"', response.content)) else ""


async def server_warnings(buckets: Iterable[Bucket]) -> list[str]:
    """Return a warning for each MinIO. Only its administrator may read its release, so a fixed one gets it too."""
    distinct = {bucket.parts[0]: bucket for bucket in buckets}
    return [
        f"The server at {endpoint} is MinIO, whose open edition is no longer maintained. Its releases since May 2023 "
        "let anyone who knows a key's ID overwrite the backups that the key reaches (CVE-2026-41145, CVE-2026-40344), "
        "and each node sees the IDs of fenced namespaces. Unless yours has the fixes, move to a fork that has them or "
        "to another server. Until then, give the federation's key a random ID."
        for endpoint, server in zip(distinct, await for_each(distinct.values(), identify), strict=True)
        if server is MINIO
    ]
