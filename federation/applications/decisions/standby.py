"""Chooses the warm standby, and decides what the state says about it. Pure."""

from msgspec.structs import replace

from federation.api.records.state import DataState, Standby
from federation.applications.decisions.situation import Situation


def warm_cluster(state: DataState, situation: Situation) -> str:
    """Return the cluster that is to have a current copy, if any. No node is created for it."""
    if situation.warm_standby is None or not state.cluster:
        return ""
    usable = [name for name in situation.candidates if name != state.cluster and name in situation.with_nodes]
    earlier = (peer.warm for peer in situation.peers if peer.key < situation.key)
    if shared := next((name for name in earlier if name in usable), ""):  # a group fails over to one cluster
        return shared
    if state.standby is not None and state.standby.time and state.standby.cluster in usable:
        return state.standby.cluster
    return next(iter(usable), "")


def _with_time(standby: Standby, state: DataState, situation: Situation) -> Standby:
    """The time of the last confirmation is stored only when no further one is expected."""
    if not standby.copy:
        return standby
    is_routine = situation.is_whole(state) and not (situation.operations or standby.message)
    stored = state.standby.time if state.standby is not None and state.standby.copy == standby.copy else ""
    confirmed = "" if is_routine else situation.current_copies.get(standby.copy, "")
    return replace(standby, time=max(standby.time, stored, confirmed))


def next_standby(state: DataState, situation: Situation) -> Standby | None:
    """Only a copy of the current origin, in a cluster that can take the application, is a recovery point."""
    standby = _with_time(situation.checks.warm or state.standby or Standby(state.origin), state, situation)
    if situation.warm_standby is None:
        has_claims = standby.cluster in situation.selected or standby.cluster in situation.reachable
        return Standby(state.origin, standby.cluster, message="the policy asks for none") if has_claims else None
    is_needed = not situation.is_whole(state) or bool(situation.acting)
    if standby.origin == state.origin and standby.cluster not in situation.candidates and standby.time and is_needed:
        # A failover may wait for it.
        return replace(standby, obstacle="the cluster cannot take the application now", is_unavailable=True)
    if standby.is_unavailable:
        standby = replace(standby, obstacle="", is_unavailable=False)
    if standby.origin != state.origin or standby.cluster not in situation.candidates:
        standby = Standby(state.origin, standby.cluster)
    if not standby.time and not warm_cluster(state, situation):
        return replace(standby, message="no standby that has a node is available")
    return standby if standby.time or standby.message else replace(standby, message="the first copy is not complete")
