"""The supported cloud providers."""

import asyncio
import base64
import functools
import threading

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.controller_manager.cloud.provider import Cloud, CloudError
from cluster.controller_manager.context import ManagerSettings
from cluster.machinery.status_errors import NotFound
from cluster.settings import CLOUD_SECRET

_OPENING = threading.Lock()


async def open_cloud(client: ApiClient, settings: ManagerSettings) -> Cloud:
    """Return the shared cloud client for the current credentials. Raises CloudError, ApiError."""
    token, endpoint = await _stored_credentials(client) if settings.cloud == "hetzner" else ("", "")

    def open_once() -> Cloud:  # the first call blocks for about a second on imports
        with _OPENING:
            return _open(settings.cloud, settings.cluster_name, settings.cloud_cluster_id, token, endpoint)

    return await asyncio.to_thread(open_once)


async def _stored_credentials(client: ApiClient) -> tuple[str, str]:
    try:
        data = (await client.get(resources.SECRETS, CLOUD_SECRET, namespace="kube-system")).get("data") or {}
    except NotFound:
        data = {}
    token, endpoint = (base64.b64decode(data.get(key, "")).decode("latin-1").strip() for key in ("token", "endpoint"))
    if not (token and token.isascii() and token.isprintable()):
        raise CloudError(f"the Secret kube-system/{CLOUD_SECRET} has no valid token; `provision cluster` stores it")
    return token, endpoint


@functools.cache
def _open(name: str, cluster: str, cluster_id: str, token: str, endpoint: str) -> Cloud:
    if name == "aws":
        from cluster.controller_manager.cloud.aws import AwsCloud

        return AwsCloud(cluster, cluster_id)
    if name == "hetzner":
        from cluster.controller_manager.cloud.hetzner import HetznerCloud
        from cluster.controller_manager.cloud.hetzner_api import HetznerApi

        return HetznerCloud(HetznerApi(token, endpoint), cluster_id)
    raise ValueError(f"unknown cloud provider {name}")
