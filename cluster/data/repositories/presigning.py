"""Presigns requests to an S3 bucket, so that they can be sent without its keys. Pure."""

import datetime as dt
import hashlib
import hmac
import re
from collections.abc import Mapping
from urllib.parse import SplitResult, quote, urlencode, urlsplit

from cluster.data.repositories.repository import KEY_ID, SECRET_KEY, SESSION_TOKEN, Bucket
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
    host, (time, scope) = _host(parts), _time_and_scope(date, region)
    signed = dict(sorted({**headers, "host": host}.items()))
    parameters = {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": f"{variables[KEY_ID]}/{scope}",
        "X-Amz-Date": time,
        "X-Amz-Expires": str(int(VALIDITY.total_seconds())),
        **({"X-Amz-Security-Token": token} if (token := variables.get(SESSION_TOKEN)) else {}),
        "X-Amz-SignedHeaders": ";".join(signed),
        **dict(sorted((arguments or {}).items())),  # their names are in lower case, and so come last
    }
    path, query = quote(re.sub("/+", "/", parts.path)), urlencode(parameters, quote_via=quote)
    signature = _signature(bucket, time, scope, (method, path, query), signed, "UNSIGNED-PAYLOAD")
    return f"{parts.scheme}://{host}{path}?{query}&X-Amz-Signature={signature}"


def signed_headers(bucket: Bucket, method: str, url: str, body: bytes, now: dt.datetime) -> dict[str, str]:
    """Return the headers that sign a request without a query, for an API that accepts no presigned URL."""
    parts, digest = urlsplit(url), hashlib.sha256(body).hexdigest()
    time, scope = _time_and_scope(now, bucket.region or DEFAULT_REGION)
    headers = {"host": _host(parts), "x-amz-content-sha256": digest, "x-amz-date": time}
    signature = _signature(bucket, time, scope, (method, parts.path, ""), headers, digest)
    fields = f"Credential={bucket.variables[KEY_ID]}/{scope}, SignedHeaders={';'.join(headers)}, Signature={signature}"
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 {fields}"}


def _signature(
    bucket: Bucket, time: str, scope: str, request: tuple[str, str, str], headers: Mapping[str, str], digest: str
) -> str:
    """Sign the method, path and query in `request`. The headers must be sorted."""
    header_text = "".join(f"{header}:{value}\n" for header, value in headers.items())
    canonical = "\n".join((*request, header_text, ";".join(headers), digest))
    message = "\n".join(("AWS4-HMAC-SHA256", time, scope, hashlib.sha256(canonical.encode()).hexdigest()))
    key = f"AWS4{bucket.variables[SECRET_KEY]}".encode()
    for part in (*scope.split("/"), message):
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def _time_and_scope(date: dt.datetime, region: str) -> tuple[str, str]:
    return f"{date:%Y%m%dT%H%M%SZ}", f"{date:%Y%m%d}/{region}/s3/aws4_request"


def _host(url: SplitResult) -> str:
    return url.netloc.lower().removesuffix(":443" if url.scheme == "https" else ":80")


def _guessed_region(url: str) -> str:
    """Read the region from the host name. Many other servers have names like Amazon's."""
    in_host = re.match(r"s3[.-](?:dualstack\.)?([a-z]{2}-[a-z-]+-\d+)\.", urlsplit(url).hostname or "")
    return in_host[1] if in_host else DEFAULT_REGION
