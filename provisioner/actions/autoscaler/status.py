"""The ConfigMap in which the node autoscaler explains its decisions and keeps its timers. No limit is read from it."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from cluster.api import resources
from cluster.api.node_pools.autoscaler_status import NAME as NAME, NAMESPACE as NAMESPACE, POOLS, ScalablePool
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import parse_time
from cluster.wording import printable
from provisioner.state import ClusterHome

TIMEOUT = 10.0  # seconds
_CONFIG_MAPS = resources.named("configmaps")


@dataclass(frozen=True, slots=True)
class AutoscalerStatus:
    leader: str = ""
    problem: str = ""
    """A sentence that says why it is not scaling."""
    explanations: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Sentences by the name of their pool."""


def api_client(home: ClusterHome) -> ApiClient:
    return ApiClient.from_kubeconfig(str(home.path / "admin.conf"), user_agent=NAME)


async def read_data(client: ApiClient) -> dict[str, str]:
    config_map = await get_or_none(client, _CONFIG_MAPS, NAME, NAMESPACE) or {}
    return dict(config_map.get("data") or {})


async def publish(
    client: ApiClient,
    problem: str,
    explanations: Mapping[str, Sequence[str]],
    history: str,
    pools: Sequence[ScalablePool],
) -> None:
    data = {f"pool.{pool}": "\n".join(sentences) for pool, sentences in explanations.items()}
    data |= {"problem": problem, "history": history, POOLS: msgspec.json.encode(pools).decode()}
    if data != await read_data(client):
        metadata = {"name": NAME, "namespace": NAMESPACE}
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
        await client.apply(_CONFIG_MAPS, config_map, field_manager=NAME)


async def read_status(home: ClusterHome, *, is_external: bool) -> AutoscalerStatus:
    command = home.command("pools autoscale") if is_external else home.reconcile_command
    stopped = AutoscalerStatus(problem=f"The node autoscaler is not running; `{command}` starts it.")
    try:
        async with asyncio.timeout(TIMEOUT), api_client(home) as client:
            lease = (await client.get(resources.LEASES, NAME, namespace=NAMESPACE)).get("spec") or {}
            data = await read_data(client)
    except NotFound:
        return stopped
    except (ApiError, OSError) as error:
        return AutoscalerStatus(problem=f"Cannot read the node autoscaler's status: {str(error) or 'timed out'}")
    if not (lease.get("holderIdentity") and lease.get("renewTime")):
        return stopped
    if (utc_now() - parse_time(lease["renewTime"])).total_seconds() > lease.get("leaseDurationSeconds", 0):
        return stopped
    explanations = {
        key.removeprefix("pool."): [printable(line) for line in text.splitlines()]
        for key, text in data.items()
        if key.startswith("pool.")
    }
    return AutoscalerStatus(printable(lease["holderIdentity"]), printable(data.get("problem", "")), explanations)
