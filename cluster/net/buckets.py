"""
The region and the endpoint of an S3 bucket, on which all clients must agree. Pure.

The region is the one that the user has set, or else the one in a known provider's host name. Otherwise each client
begins with its default and takes the region that the server names.
"""

import re
from urllib.parse import urlsplit

DEFAULT_REGION = "us-east-1"
REGION = r"[A-Za-z0-9_-]{1,63}"
_AMAZON = re.compile(r"s3(?:[.-](?:dualstack\.)?(?P<region>[a-z]{2}-[a-z-]+-\d+))?\.amazonaws\.com")
_R2 = "Cloudflare R2"
_PROVIDERS = {
    "Amazon S3": _AMAZON,
    "Backblaze B2": re.compile(r"s3\.(?P<region>[a-z]+-[a-z0-9-]+)\.backblazeb2\.com"),
    _R2: re.compile(r".+\.r2\.cloudflarestorage\.com"),
    "Hetzner": re.compile(r"(?P<region>[a-z]+\d+)\.your-objectstorage\.com"),
    "Scaleway": re.compile(r"s3\.(?P<region>[a-z]+-[a-z0-9-]+)\.scw\.cloud"),
    "Wasabi": re.compile(r"s3(?:\.(?P<region>[a-z]+-[a-z0-9-]+))?\.wasabisys\.com"),
}


def provider_of(url: str) -> str:
    """Return the provider whose S3 endpoint this is, or an empty string. No customer controls such a host."""
    return next((name for name, pattern in _PROVIDERS.items() if pattern.fullmatch(_host(url))), "")


def is_amazon(url: str) -> bool:
    return _host(url).removesuffix(".cn").endswith((".amazonaws.com", ".amazonaws.eu"))


def region_of(url: str, configured: str = "") -> str:
    """Return an empty string if only the server knows."""
    if configured:
        return configured
    if provider_of(url) == _R2:
        return "auto"
    matches = (pattern.fullmatch(_host(url)) for pattern in _PROVIDERS.values())
    return next((match["region"] or "" for match in matches if match), "")


def in_region(url: str, region: str) -> str:
    """Return the URL with the host that serves the region. Amazon's other hosts only redirect."""
    match = _AMAZON.fullmatch(_host(url))
    if match is None or not re.fullmatch(REGION, region) or (match["region"] or DEFAULT_REGION) == region:
        return url
    dual_stack = "dualstack." if ".dualstack." in match[0] else ""
    return urlsplit(url)._replace(netloc=f"s3.{dual_stack}{region}.amazonaws.com").geturl()


def _host(url: str) -> str:
    return urlsplit(url).hostname or ""
