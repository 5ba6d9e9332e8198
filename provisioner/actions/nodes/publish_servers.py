"""Tell the agents of a federation's pull-mode members about its hosts. They read the list once a minute."""

import json

from cluster.api import resources
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import get_or_none
from cluster.machinery.kubeconfig.client_config import servers_extension
from provisioner.actions.admin_client import admin_client
from provisioner.run import Run

_NAMESPACE, _NAME = "kube-public", "cluster-info"


async def publish_servers(run: Run) -> None:
    """Copy the servers of the operator's kubeconfig, as `federate join --pull` does. Raises ApiError."""
    config = load_kubeconfig(run.home.kubeconfig)
    async with admin_client(run) as client:
        if (info := await get_or_none(client, resources.CONFIG_MAPS, _NAME, _NAMESPACE)) is None:
            return  # no member has joined in pull mode
        kubeconfig = json.loads(info["data"]["kubeconfig"])
        extension = servers_extension(config.servers, config.private_servers)
        kubeconfig["clusters"][0]["cluster"] |= {"server": config.servers[0], "extensions": [extension]}
        if (text := json.dumps(kubeconfig)) != info["data"]["kubeconfig"]:
            await client.patch(resources.CONFIG_MAPS, _NAME, {"data": {"kubeconfig": text}}, namespace=_NAMESPACE)
