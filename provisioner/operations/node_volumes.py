"""
Find and delete the claims whose data exists only on Nodes that are being removed.

A volume's data is lost if a removed Node can access it and no remaining Node can.
"""

import asyncio
import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.api.storage.matching import volume_reaches_node
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from provisioner.errors import ProvisionError
from provisioner.machines.registry import CLOUDS

CLAIMS = resources.named("persistentvolumeclaims")
VOLUMES = resources.named("persistentvolumes")
HOSTNAME = "kubernetes.io/hostname"
_CLOUD_DISKS = [cloud.csi_driver for cloud in CLOUDS if cloud.csi_driver]
"""CSI drivers whose volumes outlive the last node of their zone."""


@dataclass(frozen=True, slots=True)
class DataHolder:
    """An object that holds data: a claim, or a retained volume whose claim was deleted."""

    resource: Resource
    key: Key
    uid: str

    def __str__(self) -> str:
        return str(self.key) if self.resource is CLAIMS else f"volume {self.key.name}"


def data_on(
    leaving: Collection[str], nodes: Iterable[Object], volumes: Iterable[Object], claims: Iterable[Object]
) -> dict[str, list[DataHolder]]:
    """Return the objects that lose their data with each removed host, by host name. Pure."""
    labels = {name: {HOSTNAME: name} for name in leaving}  # a Node may be deleted already
    labels |= {node["metadata"]["name"]: node["metadata"].get("labels") or {} for node in nodes}
    known = {claim["metadata"]["uid"]: claim for claim in claims}
    by_host: dict[str, list[DataHolder]] = {}
    for volume in volumes:
        if _is_cloud_disk(volume) or (kept := _data_holder(volume, known)) is None:
            continue
        reaching = [name for name, node_labels in labels.items() if volume_reaches_node(volume, node_labels)]
        if reaching and set(reaching) <= set(leaving):
            by_host.setdefault(min(reaching), []).append(kept)
    return by_host


def _is_cloud_disk(volume: Object) -> bool:
    return (volume["spec"].get("csi") or {}).get("driver") in _CLOUD_DISKS or "awsElasticBlockStore" in volume["spec"]


def _data_holder(volume: Object, claims: Mapping[str, Object]) -> DataHolder | None:
    """Return the object that holds a volume's data, or None if it has no data or is already being deleted."""
    holder, policy = volume["spec"].get("claimRef") or {}, volume["spec"].get("persistentVolumeReclaimPolicy")
    claim = claims.get(holder.get("uid") or "")
    if claim is not None:
        return None if _is_terminating(claim) else DataHolder(CLAIMS, key_of(claim), claim["metadata"]["uid"])
    if not holder.get("uid") or policy == "Delete" or _is_terminating(volume):
        return None
    return DataHolder(VOLUMES, key_of(volume), volume["metadata"]["uid"])


def _is_terminating(obj: Object) -> bool:
    return bool(obj["metadata"].get("deletionTimestamp"))


async def find_data(client: ApiClient, leaving: Collection[str]) -> dict[str, list[DataHolder]]:
    """Apply `data_on` to the current cluster. Raises ApiError."""
    volumes = (await client.list(VOLUMES)).get("items") or ()
    bound = [volume for volume in volumes if volume["spec"].get("nodeAffinity") and volume["spec"].get("claimRef")]
    if not bound:
        return {}
    nodes, claims = await client.list(resources.NODES), await client.list(CLAIMS)
    return data_on(leaving, nodes.get("items") or (), bound, claims.get("items") or ())


async def delete_data(client: ApiClient, kept: Sequence[DataHolder]) -> None:
    """Delete the objects. Each is removed once no Pod uses it."""
    for holder in kept:
        with contextlib.suppress(NotFound, Conflict):  # already deleted, or replaced by an object with the same name
            options = {"preconditions": {"uid": holder.uid}}
            await client.delete(holder.resource, holder.key.name, namespace=holder.key.namespace, options=options)


async def claims_to_delete(kubeconfig: Path, leaving: Collection[str], *, wanted: bool) -> Mapping[str, Sequence[str]]:
    """
    Return the names of the claims whose data is lost with these hosts, by host.

    Args:
        kubeconfig: The admin kubeconfig. If it does not exist, there is no API and no data.
        wanted: Whether the operator allowed deleting them.

    Raises a ProvisionError that lists them if deletion is not allowed.
    """
    if not leaving or not await asyncio.to_thread(kubeconfig.exists):
        return {}
    async with ApiClient.from_kubeconfig(str(kubeconfig), user_agent="provision") as client:
        try:
            by_host = await find_data(client, leaving)
        except ApiError as error:
            if wanted:
                return {}
            raise ProvisionError(
                f"cannot determine which claims have data on {', '.join(sorted(leaving))}",
                why=str(error),
                next_step="Restore the API, or use --delete-volumes to allow losing any data on these hosts.",
            ) from error
    names = {host: [str(holder) for holder in kept] for host, kept in by_host.items()}
    if names and not wanted:
        reported = "; ".join(
            f"{host} has {', '.join(sorted(claim_names))}" for host, claim_names in sorted(names.items())
        )
        raise ProvisionError(
            "data would be lost with the hosts",
            why=f"the data of these claims exists only on these hosts: {reported}",
            next_step="Copy the data you need, then run this again with --delete-volumes. Nothing has been changed.",
        )
    return names
