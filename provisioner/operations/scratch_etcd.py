"""Run a temporary etcd on a member's host, on a copy of the data and listening only on loopback."""

import contextlib
from collections.abc import AsyncIterator, Sequence

from cluster import settings
from provisioner.operations import etcd
from provisioner.operations.units import stop_units
from provisioner.transports.base import Transport

UNIT = "hanse-etcd-scratch"
ENDPOINT = "https://127.0.0.1:12379"
PEERS = "https://127.0.0.1:12380"


@contextlib.asynccontextmanager
async def scratch_etcd(
    transport: Transport, folder: str, *, quota_bytes: int, flags: Sequence[str] = ()
) -> AsyncIterator[str]:
    """
    Start etcd on `folder` and yield its endpoint, then stop it and delete the directory.

    Clients need the cluster's certificates. Raises ProvisionError if the data cannot be opened.
    """
    await stop_units(transport, (UNIT,))
    try:
        await etcd.run_checked(transport, ["chown", "-R", "hanse-etcd:", folder], "change the owner of the data")
        await etcd.run_checked(transport, _start_command(folder, quota_bytes, flags), "open the data", once=True)
        yield ENDPOINT
    finally:
        await stop_units(transport, (UNIT,))
        await transport.run(["rm", "-rf", folder])


def _start_command(folder: str, quota_bytes: int, flags: Sequence[str]) -> list[str]:
    """Return the command that starts etcd and waits until it is ready."""
    pki = settings.ETCD_PKI_DIR
    return [
        "systemd-run", f"--unit={UNIT}", "--uid=hanse-etcd", "--collect", "--property=Type=notify",
        "--property=TimeoutStartSec=120", "--quiet", str(settings.CURRENT_RELEASE / "bin" / "etcd"),
        f"--data-dir={folder}", *flags,
        f"--listen-client-urls={ENDPOINT}", f"--advertise-client-urls={ENDPOINT}", f"--listen-peer-urls={PEERS}",
        f"--initial-advertise-peer-urls={PEERS}", f"--initial-cluster=default={PEERS}",
        "--client-cert-auth=true", f"--trusted-ca-file={pki}/ca.crt",
        f"--cert-file={pki}/server.crt", f"--key-file={pki}/server.key",
        "--peer-client-cert-auth=true", f"--peer-trusted-ca-file={pki}/ca.crt",
        f"--peer-cert-file={pki}/peer.crt", f"--peer-key-file={pki}/peer.key",
        f"--quota-backend-bytes={quota_bytes}", "--log-level=warn",
    ]  # fmt: skip
