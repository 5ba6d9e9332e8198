"""The conversions for a cluster of Hanse 0.1.0."""

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import name_of
from inventory.model import ClusterSpec
from provisioner.upgrades.change import Change

_API_SERVICES = resources.named("apiservices.apiregistration.k8s.io")
_METRICS = "v1beta1.metrics.k8s.io"


async def changes(client: ApiClient, _before: ClusterSpec, _after: ClusterSpec) -> list[Change]:
    """Return the deletion of the APIService of the built-in metrics API, whose name metrics-server needs."""
    stored = await get_or_none(client, _API_SERVICES, _METRICS)
    if stored and not stored["spec"].get("service"):
        return [Change(f"delete APIService {_METRICS}", lambda: client.delete(_API_SERVICES, _METRICS))]
    return []


async def object_warnings(client: ApiClient) -> list[str]:
    """Name the volumes with the reclaim policy Recycle, which that release ignored."""
    return [
        f"the files of PersistentVolume {name_of(volume)} will be deleted with its claim, as its policy is Recycle"
        for volume in await list_all(client, resources.named("persistentvolumes"))
        if volume["spec"].get("persistentVolumeReclaimPolicy") == "Recycle"
    ]
