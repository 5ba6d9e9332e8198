"""Records the scope of each ResourceQuota that is older than the quotas which members share."""

from functools import partial

from cluster.api import resources
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import annotations_of, key_of
from federation.membership.fleet import Fleet
from federation.placement.tenancy.quota_shares import CLUSTER, SCOPE
from federation.upgrades.change import Change

_QUOTAS = resources.named("resourcequotas")


async def check_quotas(fleet: Fleet) -> list[Change]:
    """Dividing such a quota could reject Pods that run today."""
    keys = [key_of(quota) for quota in await list_all(fleet.federation, _QUOTAS) if SCOPE not in annotations_of(quota)]
    patch = {"metadata": {"annotations": {SCOPE: CLUSTER}}}
    return [
        Change(
            f"ResourceQuota {key} gets the annotation {SCOPE}={CLUSTER}, and keeps applying to each member in full.",
            partial(fleet.federation.patch, _QUOTAS, key.name, patch, namespace=key.namespace),
        )
        for key in keys
    ]
