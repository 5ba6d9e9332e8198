"""
Runs a probe once, on a new connection.

As for the kubelet's probes, a status from 200 to 399 is a success and certificates are not verified. Redirects are not
followed and bodies are not read.
"""

import asyncio
import errno
import os
import ssl
from urllib.parse import quote

import aiohttp
from yarl import URL

from federation.dns.probes.targets import Probe

USER_AGENT = "hanse-dns-probe"
_OWN_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class Rejection(str):
    """The error for a status from 400 to 499. The server runs, but asks for a login, for example."""

    __slots__ = ()


async def attempt(probe: Probe) -> str:
    """Return a short error, or an empty string on success. Raises OSError if this host lacks resources."""
    try:
        async with asyncio.timeout(probe.timeout):
            if probe.protocol != "TCP":
                status = await _get(probe)
                result = "" if 200 <= status < 400 else f"HTTP status {status}"
                return Rejection(result) if 400 <= status < 500 else result
            loop = asyncio.get_running_loop()
            transport, _ = await loop.create_connection(asyncio.Protocol, probe.address, probe.port)
            transport.close()
            return ""
    except TimeoutError:
        return "timed out"
    except ssl.SSLError:
        return "TLS handshake failed"
    except OSError as error:
        if error.errno in _OWN_SHORTAGES:
            raise
        return os.strerror(error.errno).lower() if error.errno else "connection failed"
    except aiohttp.ClientError:
        return "no valid HTTP response"
    except ValueError:
        return "invalid host name"


async def _get(probe: Probe) -> int:
    origin = URL.build(scheme=probe.protocol.lower(), host=probe.address, port=probe.port)
    path = quote(probe.path.removeprefix("/"), safe="/?&=%:@+,;")
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=False, force_close=True)) as session,
        session.get(
            URL(f"{origin}/{path}", encoded=True),
            headers={"Host": probe.host, "User-Agent": USER_AGENT},
            server_hostname=probe.host if probe.protocol == "HTTPS" else None,
            allow_redirects=False,
        ) as response,
    ):
        return response.status
