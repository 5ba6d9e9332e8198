"""Finds the Drills of several namespaces that run as one."""

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import DRILLS
from cluster.machinery.objects import Object, key_of

_SHARED = ("image", "apiServer")
"""These fields decide how all temporary namespaces are confined, so no namespace may choose them for another."""


def group_of(drill: Object) -> list[str]:
    """Return the namespaces of the Drill's group. The one in the first namespace runs all of them."""
    return sorted({key_of(drill).namespace, *(drill["spec"].get("group") or ())})


async def read_group(client: ApiClient, drill: Object) -> list[Object] | str:
    """Return the Drills of the other namespaces, or which one is missing. Each must name the same group."""
    others = []
    for namespace in (name for name in group_of(drill) if name != key_of(drill).namespace):
        same = [each for each in await list_all(client, DRILLS, namespace) if group_of(each) == group_of(drill)]
        if not same:
            return f"namespace {namespace} has no Drill with the same group"
        others.append(min(same, key=key_of))
    return others


def require_agreement(drill: Object, other: Object) -> None:
    """Raises BackupError."""
    if field := next(
        (name for name in _SHARED if (drill["spec"].get(name) or "") != (other["spec"].get(name) or "")), ""
    ):
        namespaces = f"{key_of(drill).namespace} and {key_of(other).namespace}"
        raise BackupError(f"the drills of {namespaces} differ in `{field}`", "Give all of the group the same value.")
