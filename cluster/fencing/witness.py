"""Presigns the URLs of a term's objects, which are next to the namespace's backups. Pure, except for `signed`."""

import datetime as dt
import hashlib
import hmac
import re
from dataclasses import dataclass
from urllib.parse import quote, urlencode, urlsplit

from msgspec.structs import replace

from cluster.api import resources
from cluster.backups.errors import BackupError
from cluster.backups.repository import Bucket, declared_repository
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.fencing.bucket import BucketError
from cluster.fencing.fences import Fence, Witness
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound

LEASE, REVOCATION = "lease", "revocation"
VALIDITY = dt.timedelta(days=7)
"""The longest that S3 allows."""


@dataclass(frozen=True, slots=True)
class TermObjects:
    bucket: Bucket
    term: str

    def url(self, method: str, name: str, now: dt.datetime) -> str:
        """The URL is the same all day. It is dated yesterday, so that it works although a clock is wrong."""
        day = now.replace(hour=0, minute=0, second=0, microsecond=0) - dt.timedelta(days=1)
        return _presigned(method, f"{self.bucket.url}/fencing/{self.term}/{name}", self.bucket, day)


def term_objects(repository: str, secret: Object, namespace: str, term: str) -> TermObjects:
    """Raises BucketError."""
    try:
        location = declared_repository(repository, secret).of(namespace).location
    except BackupError as error:
        raise BucketError(str(error)) from error
    if not isinstance(location, Bucket):
        raise BucketError("the repository is not in an S3 bucket")
    return TermObjects(location, term)


async def signed(client: ApiClient, fence: Fence) -> Fence:
    """Return the fence with today's URLs, from the Secret in its own cluster. Raises ApiError or BucketError."""
    try:
        secret = await client.get(resources.SECRETS, fence.secret_name, namespace=fence.namespace)
    except NotFound as error:
        raise BucketError(f"the cluster has no Secret {fence.secret_name}") from error
    objects, now = term_objects(fence.repository, secret, fence.namespace, fence.term), utc_now()
    witness = Witness(objects.url("PUT", LEASE, now), objects.url("GET", REVOCATION, now), objects.bucket.ca)
    return replace(fence, witness=witness)


def _presigned(method: str, url: str, bucket: Bucket, date: dt.datetime) -> str:
    """Signature Version 4 in the query string. Cluster services must not import the SDK."""
    parts, variables = urlsplit(url), bucket.variables
    host = parts.netloc.lower().removesuffix(":443" if parts.scheme == "https" else ":80")
    in_host = re.match(r"s3[.-](?:dualstack\.)?([a-z]{2}-[a-z-]+-\d+)\.", host)
    region = variables.get("AWS_DEFAULT_REGION") or (in_host[1] if in_host else "us-east-1")
    time, scope = f"{date:%Y%m%dT%H%M%SZ}", f"{date:%Y%m%d}/{region}/s3/aws4_request"
    parameters = {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": f"{variables['AWS_ACCESS_KEY_ID']}/{scope}",
        "X-Amz-Date": time,
        "X-Amz-Expires": str(int(VALIDITY.total_seconds())),
        **({"X-Amz-Security-Token": token} if (token := variables.get("AWS_SESSION_TOKEN")) else {}),
        "X-Amz-SignedHeaders": "host",
    }
    path, query = quote(re.sub("/+", "/", parts.path)), urlencode(parameters, quote_via=quote)
    canonical = "\n".join((method, path, query, f"host:{host}\n", "host", "UNSIGNED-PAYLOAD"))
    message = "\n".join(("AWS4-HMAC-SHA256", time, scope, hashlib.sha256(canonical.encode()).hexdigest()))
    key = f"AWS4{variables['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in (*scope.split("/"), message):
        key = hmac.digest(key, part.encode(), "sha256")
    return f"{parts.scheme}://{host}{path}?{query}&X-Amz-Signature={key.hex()}"
