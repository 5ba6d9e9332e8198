"""Tell the agents of a federation's pull-mode members about its hosts and CAs. They read them once a minute."""

import base64
import json
from pathlib import Path

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig, load_kubeconfig
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.kubeconfig.client_config import servers_extension
from cluster.pki.authority import load_authority
from cluster.pki.pinning import SIGNER, pin_of
from provisioner.actions.admin_client import admin_client
from provisioner.run import Run

_NAMESPACE, _NAME = "kube-public", "cluster-info"


async def publish_servers(run: Run) -> None:
    """Copy the servers of the operator's kubeconfig, as `federate join --pull` does, and the CAs. Raises ApiError."""
    async with admin_client(run) as client:
        await publish(client, load_kubeconfig(run.home.kubeconfig), run.home.pki)


async def publish(client: ApiClient, config: ClientConfig, pki: Path) -> None:
    if (info := await get_or_none(client, resources.CONFIG_MAPS, _NAME, _NAMESPACE)) is None:
        return  # no member has joined in pull mode
    kubeconfig, bundle = json.loads(info["data"]["kubeconfig"]), (pki / "ca.crt").read_bytes()
    kubeconfig["clusters"][0]["cluster"] |= {
        "server": config.servers[0],
        "certificate-authority-data": base64.b64encode(bundle).decode(),
        "extensions": [servers_extension(config.servers, config.private_servers)],
    }
    signer = load_authority(bundle, (pki / "ca.key").read_bytes()).certificate
    data = {"kubeconfig": json.dumps(kubeconfig), SIGNER: pin_of(signer)}
    if not data.items() <= info["data"].items():
        await client.patch(resources.CONFIG_MAPS, _NAME, {"data": data}, namespace=_NAMESPACE)
