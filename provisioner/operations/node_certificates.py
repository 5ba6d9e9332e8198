"""Revoke the certificates with which a node's services log in to the API, and test whether that has an effect."""

import datetime as dt
import tempfile
from http import HTTPStatus
from pathlib import Path

import aiohttp

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.status_errors import AlreadyExists
from cluster.machinery.timestamps import format_time, parse_time
from cluster.net.server_verification import verifying_context
from cluster.pki import catalogue, revoked_nodes
from cluster.pki.authority import load_authority
from cluster.pki.issue import issue_key_pair
from provisioner.operations.api_probe import PATIENT_REQUEST_TIMEOUT

_KUBELET = next(entry for entry in catalogue.CERTIFICATES if entry.name == "kubelet-client")


async def revoke_node(client: ApiClient, node: str, now: dt.datetime) -> None:
    """Revoke the node's certificates that were issued before `now`. Raises ApiError."""
    namespace, data = revoked_nodes.NAMESPACE, {node: format_time(now)}
    try:
        metadata = {"name": revoked_nodes.NAME, "namespace": namespace}
        await client.create(resources.CONFIG_MAPS, {"metadata": metadata, "data": data})
    except AlreadyExists:
        await client.patch(resources.CONFIG_MAPS, revoked_nodes.NAME, {"data": data}, namespace=namespace)


async def revoked_before(client: ApiClient, node: str) -> dt.datetime | None:
    """Return the time that `revoke_node` has stored, or None. Raises ApiError."""
    stored = await get_or_none(client, resources.CONFIG_MAPS, revoked_nodes.NAME, revoked_nodes.NAMESPACE)
    time = ((stored or {}).get("data") or {}).get(node)
    return parse_time(time) if time else None


async def rejects_kubelet(url: str, pki: Path, node: str, issued: dt.datetime) -> bool:
    """Return whether an API server is seen to reject a certificate that the node's kubelet got at that time."""
    authority = load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())
    pair = issue_key_pair(authority, _KUBELET.content(catalogue.HostFacts(node), catalogue.ClusterFacts()), now=issued)
    tls = verifying_context(cafile=pki / "ca.crt")
    with tempfile.TemporaryDirectory() as folder:
        files = Path(folder, "crt"), Path(folder, "key")
        for file, content in zip(files, (pair.certificate_pem, pair.key_pem), strict=True):
            file.write_bytes(content)
        tls.load_cert_chain(*files)
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=PATIENT_REQUEST_TIMEOUT)) as session,
            session.get(url + resources.NODES.path(name=node), ssl=tls) as response,
        ):
            return response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)  # the latter if it is anonymous
    except (aiohttp.ClientError, OSError):
        return False
