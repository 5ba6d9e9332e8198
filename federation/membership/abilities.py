"""What a member can do for an application's data, and what follows where it cannot. Pure."""

from cluster.backups.kinds import SCHEDULES
from cluster.machinery.objects import Object


def is_upstream_member(cluster: Object) -> bool:
    return bool((cluster.get("status") or {}).get("upstream"))


def serves_backups(cluster: Object) -> bool:
    apis = (cluster.get("status") or {}).get("apis") or ()
    return any(api["groupVersion"] == SCHEDULES.api_version and SCHEDULES.kind in api["kinds"] for api in apis)
