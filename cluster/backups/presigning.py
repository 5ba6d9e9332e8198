"""Presigns requests to an S3 bucket, so that they can be sent without its keys. Pure."""

import datetime as dt
import hashlib
import hmac
import re
from collections.abc import Mapping
from urllib.parse import quote, urlencode, urlsplit

from cluster.backups.repository import Bucket
from cluster.net.buckets import DEFAULT_REGION, in_region

VALIDITY = dt.timedelta(days=7)
"""The longest that S3 allows."""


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
    Return a URL with Signature Version 4 in its query string.

    The URL is the same all day. It is dated yesterday, so that it works although a clock is wrong. A federation need
    not have botocore, so a test compares the two.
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
    header_text = "".join(f"{header}:{value}\n" for header, value in signed_headers.items())
    canonical = "\n".join((method, path, query, header_text, ";".join(signed_headers), "UNSIGNED-PAYLOAD"))
    message = "\n".join(("AWS4-HMAC-SHA256", time, scope, hashlib.sha256(canonical.encode()).hexdigest()))
    key = f"AWS4{variables['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in (*scope.split("/"), message):
        key = hmac.digest(key, part.encode(), "sha256")
    return f"{parts.scheme}://{host}{path}?{query}&X-Amz-Signature={key.hex()}"


def _guessed_region(url: str) -> str:
    """Read the region from the host name. Many other servers have names like Amazon's."""
    in_host = re.match(r"s3[.-](?:dualstack\.)?([a-z]{2}-[a-z-]+-\d+)\.", urlsplit(url).hostname or "")
    return in_host[1] if in_host else DEFAULT_REGION
