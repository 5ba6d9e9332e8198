"""
Starts the freshest replicas of a StatefulSet first, after a failover that has older files of most of its claims. Pure.

Two of three etcd members with older files would elect one of them. That drops the writes which only the third has, and
the third can then never join. If only a bare majority runs, no election succeeds without the member that has them.
"""

import datetime as dt
from collections.abc import Collection

from msgspec.structs import replace

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Situation
from federation.applications.decisions.stopping import with_replica_range
from federation.placement.volumes.patterns import ALL_REPLICAS, claims_of, matches, needed_replicas_of
from federation.placement.workloads import STATEFUL_SET, group_kind, replicas_of

_SHORTEST, _LONGEST = dt.timedelta(seconds=30), dt.timedelta(minutes=2)
"""How long the other replicas wait. A Pod without a probe is ready before its election, and one may need the others."""


def without_stale_claims(state: DataState, situation: Situation) -> DataState:
    """Let all replicas start once the first ones are ready, or have had their time."""
    if not state.stale_claims:
        return state
    waited = situation.now - parse_time(state.restored.time) if state.restored else _LONGEST
    has_majority = all(2 * each.ready > each.wanted for each in situation.workloads if each.has_claims and each.wanted)
    return replace(state, stale_claims=()) if waited >= (_SHORTEST if has_majority else _LONGEST) else state


def stale_claims_of(template: Object, state: DataState) -> tuple[str, ...]:
    """Return the stale claims of a StatefulSet that can run with a bare majority of its replicas."""
    if not state.stale_claims or group_kind(template) != STATEFUL_SET:
        return ()
    if (needed := needed_replicas_of(template) or 0) == ALL_REPLICAS or needed > replicas_of(template) // 2 + 1:
        return ()
    patterns = {pattern for pattern in claims_of(template) if pattern.endswith("*")}
    if not patterns.isdisjoint(state.stale_claims):  # all of its replicas are stale, so none has to start first
        return ()
    return tuple(name for name in state.stale_claims if matches(name, patterns))


def with_first_replicas(rendered: Object, stale_claims: Collection[str]) -> Object:
    """Return the StatefulSet with a bare majority of its replicas, if those with stale claims are a majority."""
    first, count = (rendered["spec"].get("ordinals") or {}).get("start") or 0, rendered["spec"].get("replicas") or 0
    ordinals, majority = range(first, first + count), count // 2 + 1
    fresh = set(ordinals) - {int(name.rpartition("-")[2]) for name in stale_claims}
    if not fresh or count - len(fresh) < majority:
        return rendered
    ranges = (ordinals[index : index + majority] for index in range(count - majority + 1))
    return with_replica_range(rendered, max(ranges, key=lambda each: len(fresh.intersection(each))))
