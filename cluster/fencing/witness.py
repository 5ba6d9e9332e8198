"""Presigns the URLs of a term's objects, which are next to the namespace's backups. Pure, except for `signed`."""

import datetime as dt
import hashlib
import hmac
import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import quote, urlencode, urlsplit

from msgspec.structs import replace

from cluster.api import resources
from cluster.backups.errors import BackupError
from cluster.backups.repository import Bucket, declared_repository
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.fencing.bucket import BucketError, content_md5
from cluster.fencing.fences import Fence, Witness
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.net.buckets import DEFAULT_REGION, in_region

LEASE, REVOCATION, TRIAL = "lease", "revocation", "trial"
LEASE_BYTES = 32
FIXED_LEASE = b"renewed\n"
VALIDITY = dt.timedelta(days=7)
"""The longest that S3 allows."""


@dataclass(frozen=True, slots=True)
class TermObjects:
    bucket: Bucket
    term: str
    region: str = ""
    """The region that the server has asked for."""

    def url(self, method: str, name: str, now: dt.datetime, body: bytes = b"") -> str:
        """With `body`, the URL uploads nothing else."""
        return self._url(method, name, now, {"content-md5": content_md5(body)} if body else {})

    def witness(self, now: dt.datetime, *, any_size: bool = False) -> Witness:
        size = {} if any_size else {"content-length": str(LEASE_BYTES)}
        return Witness(
            put_lease=self._url("PUT", LEASE, now, size),
            put_fixed_lease=self.url("PUT", LEASE, now, FIXED_LEASE),
            get_lease=self.url("GET", LEASE, now),
            get_revocation=self.url("GET", REVOCATION, now),
            ca=self.bucket.ca,
        )

    def _url(self, method: str, name: str, now: dt.datetime, headers: Mapping[str, str]) -> str:
        return presigned(self.bucket, method, f"fencing/{self.term}/{name}", now, headers, self.region)


def term_objects(repository: str, secret: Object, namespace: str, term: str, region: str = "") -> TermObjects:
    """Raises BucketError."""
    try:
        location = declared_repository(repository, secret).of(namespace).location
    except BackupError as error:
        raise BucketError(str(error)) from error
    if not isinstance(location, Bucket):
        raise BucketError("the repository is not in an S3 bucket")
    return TermObjects(location, term, region)


async def signed(client: ApiClient, fence: Fence) -> Fence:
    """Return the fence with today's URLs, from the Secret in its own cluster. Raises ApiError or BucketError."""
    try:
        secret = await client.get(resources.SECRETS, fence.secret_name, namespace=fence.namespace)
    except NotFound as error:
        raise BucketError(f"the cluster has no Secret {fence.secret_name}") from error
    objects = term_objects(fence.repository, secret, fence.namespace, fence.term, fence.region)
    return replace(fence, witness=objects.witness(utc_now(), any_size=bool(fence.has_old_nodes)))


def presigned(
    bucket: Bucket,
    method: str,
    name: str,
    now: dt.datetime,
    headers: Mapping[str, str],
    region: str = "",
    *,
    arguments: Mapping[str, str] | None = None,
) -> str:
    """
    Signature Version 4 in the query string. A federation need not have botocore, so a test compares the two.

    The URL is the same all day. It is dated yesterday, so that it works although a clock is wrong.
    """
    date = now.replace(hour=0, minute=0, second=0, microsecond=0) - dt.timedelta(days=1)
    region, variables = region or bucket.region or _guessed_region(bucket.url), bucket.variables
    parts = urlsplit(f"{in_region(bucket.url, region)}/{name}")
    host = parts.netloc.lower().removesuffix(":443" if parts.scheme == "https" else ":80")
    signed_headers = dict(sorted({**headers, "host": host}.items()))
    time, scope = f"{date:%Y%m%dT%H%M%SZ}", f"{date:%Y%m%d}/{region}/s3/aws4_request"
    parameters = {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": f"{variables['AWS_ACCESS_KEY_ID']}/{scope}",
        "X-Amz-Date": time,
        "X-Amz-Expires": str(int(VALIDITY.total_seconds())),
        **({"X-Amz-Security-Token": token} if (token := variables.get("AWS_SESSION_TOKEN")) else {}),
        "X-Amz-SignedHeaders": ";".join(signed_headers),
        **dict(sorted((arguments or {}).items())),  # their names are in lower case, and so come last
    }
    path, query = quote(re.sub("/+", "/", parts.path)), urlencode(parameters, quote_via=quote)
    lines = "".join(f"{header}:{value}\n" for header, value in signed_headers.items())
    canonical = "\n".join((method, path, query, lines, ";".join(signed_headers), "UNSIGNED-PAYLOAD"))
    message = "\n".join(("AWS4-HMAC-SHA256", time, scope, hashlib.sha256(canonical.encode()).hexdigest()))
    key = f"AWS4{variables['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in (*scope.split("/"), message):
        key = hmac.digest(key, part.encode(), "sha256")
    return f"{parts.scheme}://{host}{path}?{query}&X-Amz-Signature={key.hex()}"


def _guessed_region(url: str) -> str:
    """Many other servers have host names like Amazon's."""
    in_host = re.match(r"s3[.-](?:dualstack\.)?([a-z]{2}-[a-z-]+-\d+)\.", urlsplit(url).hostname or "")
    return in_host[1] if in_host else DEFAULT_REGION
