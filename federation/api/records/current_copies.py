"""
Until when the copies of applications that write nothing are known to be current. Pure.

One write to the status of the Cluster with their data says that for all of them, so their states do not change.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from cluster.machinery.objects import Object, name_of
from federation.api.records.state import DataState, Kind

CURRENT_COPIES = "currentCopies"
FROM_COPY = "the standby's copy"


def current_copies(cluster: Object | None) -> Mapping[str, str]:
    """Return, by the name of a copy, a time until which its claims had not been written."""
    return ((cluster or {}).get("status") or {}).get(CURRENT_COPIES) or {}


def with_current_copy(state: DataState, clusters: Iterable[Object]) -> DataState:
    """Return the state as if its standby had received a new copy at each confirmation."""
    if (standby := state.standby) is None or not standby.copy:
        return state
    source = next((cluster for cluster in clusters if name_of(cluster) == state.cluster), None)
    if (time := current_copies(source).get(standby.copy, "")) <= standby.time:
        return state
    places = (
        replace(place, time=time) if (place.source, place.time) == (Kind.COPY, standby.time) else place
        for place in state.places
    )
    measurements = state.measurements
    if measurements is not None and "" < measurements.point < time and not standby.obstacle:
        # The peak is the loss just before the last copy. It would otherwise stay until the application writes again.
        measurements = replace(measurements, point=time, point_source=FROM_COPY, peak_seconds=0)
    return replace(state, standby=replace(standby, time=time), places=tuple(places), measurements=measurements)
