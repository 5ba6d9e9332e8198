"""Reads and writes the lease and the revocation of a term in an S3 bucket, through presigned URLs."""

import asyncio
import base64
import hashlib
import ipaddress
import os
import socket
from http import HTTPStatus

import aiohttp
from aiohttp.abc import ResolveResult
from yarl import URL

from cluster.net.connection_errors import why
from cluster.net.destinations import may_contact
from cluster.net.proxy_connections import connector_through, http_proxy
from cluster.net.proxy_environment import proxy_for
from cluster.net.server_verification import verifying_context

TIMEOUT = 5.0  # seconds
MAX_BYTES = 1024
_STAMP = ("Last-Modified", "X-Amz-Version-Id")


class BucketError(Exception):
    """The message contains neither the signature nor the response, and may be shown in a status."""


def is_permitted(address: str) -> bool:
    """A tenant chooses the URL. Raises ValueError for a name."""
    return may_contact(str(ipaddress.ip_address(address)))


class _Resolver(aiohttp.ThreadedResolver):
    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        results = await super().resolve(host, port, family)
        for result in results:
            _require_permitted(result["host"])
        return results


def _require_permitted(host: str) -> None:
    try:
        if is_permitted(host):
            return
    except ValueError:
        if host.strip("0123456789."):
            return  # a name, which the resolver checks
    raise BucketError(f"the address {host} is not permitted for a bucket")


async def request(method: str, url: str, ca: str, body: bytes = b"", *, stamped: bool = False) -> bytes | None:
    """
    Return the start of the response, or None if a GET finds no object. Raises BucketError.

    `stamped` appends the server's record of the write, so that a copy of an earlier object differs from that object.
    """
    # Buckets with Object Lock reject uploads without this header.
    digest = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    try:
        target = URL(url, encoded=True)
        _require_permitted(target.host or "")
        tls = await asyncio.to_thread(verifying_context, cadata=ca) if target.scheme == "https" else True
        proxy = proxy_for(url, os.environ)
        connector = connector_through(proxy, ssl=tls, force_close=True, resolver=None if proxy else _Resolver())
        async with (
            asyncio.timeout(TIMEOUT),
            aiohttp.ClientSession(connector=connector) as session,
            session.request(
                method,
                target,
                data=body or None,
                headers={"Content-MD5": digest} if body else None,
                allow_redirects=False,
                proxy=http_proxy(proxy),
            ) as response,
        ):
            if response.status == HTTPStatus.NOT_FOUND and method == "GET":
                return None
            if response.status != HTTPStatus.OK:
                raise BucketError(f"the bucket answered a {method} request with HTTP status {response.status}")
            content = b""
            while len(content) < MAX_BYTES and (more := await response.content.read(MAX_BYTES - len(content))):
                content += more
            stamp = " ".join(response.headers.get(name, "") for name in _STAMP)
            return content + stamp.encode(errors="replace") if stamped else content
    except TimeoutError as error:
        raise BucketError(f"the bucket did not answer within {TIMEOUT:g} s") from error
    except OSError as error:
        raise BucketError(f"cannot reach the bucket: {why(error)}") from error
    except (aiohttp.ClientError, ValueError) as error:
        raise BucketError("the bucket sent no valid response") from error
