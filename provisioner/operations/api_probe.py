"""Check the readiness of one apiserver, using the operator's certificate. Read-only."""

import ssl
from collections.abc import Collection
from pathlib import Path

import aiohttp

from cluster.net.connection_errors import why
from cluster.net.server_verification import verifying_context
from provisioner.errors import ProvisionError
from provisioner.polling import still_pending
from provisioner.transports.base import Transport

READY_TIMEOUT = 120.0  # seconds; startup takes a few, even when all services start on shared CPUs
PATIENT_REQUEST_TIMEOUT = 15.0  # seconds for one request while waiting for a server that may be slow


def operator_tls(pki: Path) -> ssl.SSLContext:
    """Return a TLS context with the cluster CA and the operator's certificate."""
    context = verifying_context(cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    return context


async def readiness(url: str, tls: ssl.SSLContext, seconds: float = 3.0) -> str:
    """Return "" if `url`/readyz succeeds, otherwise the error."""
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=seconds)) as session,
            session.get(f"{url}/readyz?verbose", ssl=tls) as response,
        ):
            text = await response.text()
            if response.status == 200:
                return ""
            return f"HTTP {response.status}: {' '.join(x for x in text.splitlines() if not x.startswith('[+]'))[:300]}"
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        return why(error)


async def wait_ready(url: str, tls: ssl.SSLContext, host: str, hosts: Collection[Transport]) -> None:
    """Wait until the apiserver is ready. On timeout, raises ProvisionError with the last response."""
    if message := await still_pending(lambda: readiness(url, tls, PATIENT_REQUEST_TIMEOUT), READY_TIMEOUT, hosts=hosts):
        raise ProvisionError(
            f"the API server is not ready after {READY_TIMEOUT:g} s",
            why=message,
            next_step=f"Read `journalctl -u kube-apiserver` on the host; {url} must be reachable from this machine.",
            host=host,
        )
