"""
Until when the copies of applications that write nothing are known to be current. Pure.

One write to the status of the Cluster with their data says that for all of them, so their Placements do not change.
"""

from collections.abc import Iterable, Mapping

from cluster.machinery.objects import Object, name_of

CURRENT_COPIES = "currentCopies"
FROM_COPY = "the standby's copy"


def current_copies(cluster: Object | None) -> Mapping[str, str]:
    """Return, by the name of a copy, a time until which its claims had not been written."""
    return ((cluster or {}).get("status") or {}).get(CURRENT_COPIES) or {}


def with_current_copy(placement: Object, clusters: Iterable[Object]) -> Object:
    """Return the Placement as if its standby had received a new copy at each confirmation."""
    data = placement["spec"].get("data") or {}
    if not (standby := data.get("standby") or {}).get("copy"):
        return placement
    source = next((cluster for cluster in clusters if name_of(cluster) == data.get("cluster")), None)
    if (time := current_copies(source).get(standby["copy"], "")) <= standby["time"]:
        return placement
    places = [
        {**place, "time": time} if (place["source"], place.get("time")) == ("Copy", standby["time"]) else place
        for place in data.get("places") or ()
    ]
    data = {**data, "standby": {**standby, "time": time}, "places": places}
    if "" < (data.get("measurements") or {}).get("point", "") < time and not standby.get("obstacle"):
        # The peak is the loss just before the last copy. It would otherwise stay until the application writes again.
        data["measurements"] = {**data["measurements"], "point": time, "pointSource": FROM_COPY, "peakSeconds": 0}
    return {**placement, "spec": {**placement["spec"], "data": data}}
