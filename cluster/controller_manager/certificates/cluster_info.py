"""
Publish the ConfigMap kube-public/cluster-info, from which tools read the API server's address and CA.

kubeadm writes it once. Here it follows CA rotations and changes of masters. One that a user created is left alone.
"""

import base64

import orjson

from cluster import settings
from cluster.api import resources
from cluster.client.controller import Controller
from cluster.controller_manager.certificates import root_ca_publisher
from cluster.controller_manager.context import Context
from cluster.controller_manager.nodes.bootstrap_tokens import CLUSTER_INFO
from cluster.machinery.objects import Key, Object, copy_object, key_of
from cluster.machinery.status_errors import AlreadyExists

_LABELS = {"app.kubernetes.io/managed-by": "kube-controller-manager"}
_ROOT_CA = Key(CLUSTER_INFO.namespace, root_ca_publisher.NAME)
_API_SERVERS = Key("default", "kubernetes")


class ClusterInfoPublisher:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._virtual_address = context.settings.api_virtual_address
        self._maps = context.informers.of(resources.CONFIG_MAPS)
        self._endpoints = context.informers.of(resources.ENDPOINTS)
        self.controller = Controller("cluster-info-publisher", self.reconcile, workers=1)
        for informer in (self._maps, self._endpoints):
            informer.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)

    def _on_change(self, obj: Object) -> None:
        if key_of(obj) in (CLUSTER_INFO, _ROOT_CA, _API_SERVERS):
            self.controller.queue.add(CLUSTER_INFO)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> None:
        authority = ((self._maps.get(_ROOT_CA) or {}).get("data") or {}).get("ca.crt")
        server = server_url(self._virtual_address, self._endpoints.get(_API_SERVERS) or {})
        if not authority or not server:
            return
        data, current = {"kubeconfig": kubeconfig(server, authority)}, self._maps.get(key)
        if current is None:
            metadata = {"name": key.name, "namespace": key.namespace, "labels": _LABELS}
            try:
                await self._client.create(resources.CONFIG_MAPS, {"metadata": metadata, "data": data})
            except AlreadyExists:
                return  # its watch event triggers the next reconcile
        elif _LABELS.items() <= (current["metadata"].get("labels") or {}).items():
            present = current.get("data") or {}  # includes the signatures of bootstrap tokens
            if present | data != present:
                await self._client.update(resources.CONFIG_MAPS, {**copy_object(current), "data": present | data})


def server_url(virtual_address: str, endpoints: Object) -> str:
    """Return the URL of the virtual IP, or else of the first running API server, or "" if none is known."""
    running = (
        (address["ip"], subset["ports"][0]["port"])
        for subset in endpoints.get("subsets") or ()
        for address in subset.get("addresses") or ()
    )
    host, port = (virtual_address, settings.APISERVER_PORT) if virtual_address else next(running, ("", 0))
    return f"https://{f'[{host}]' if ':' in host else host}:{port}" if host else ""


def kubeconfig(server: str, authority: str) -> str:
    """Return a kubeconfig with one unnamed cluster and no credentials, as kubeadm publishes it."""
    cluster = {"certificate-authority-data": base64.b64encode(authority.encode()).decode(), "server": server}
    config = {"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]}
    return orjson.dumps(config, option=orjson.OPT_INDENT_2).decode() + "\n"
