"""
Peer probes: whether other members' agents can reach a member that the federation cannot. Pure.

An agent writes its results to its own Cluster's status when they change, and they count while its heartbeat is current.
The federation and each agent have one vote, and a member is Unreachable when more than half cannot reach it. One agent
can therefore outweigh the federation alone, but not the federation and other agents.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cluster.machinery.objects import Object
from federation.membership.health import READY, SUSPECT, UNREACHABLE, Health

DOUBTED = frozenset({SUSPECT, UNREACHABLE})


@dataclass(frozen=True, slots=True)
class PeerVotes:
    """The agents' probe results for one member that the federation cannot reach."""

    reached_by: tuple[str, ...] = ()
    missed_by: tuple[str, ...] = ()

    @property
    def vouched(self) -> bool:
        """Whether enough agents reach the member to keep it from becoming Unreachable."""
        votes = len(self.reached_by) + len(self.missed_by) + 1
        return 2 * len(self.reached_by) >= votes

    def __str__(self) -> str:
        """Describe the results. Empty if no agent has reported."""
        message = []
        if self.reached_by:
            message.append(f"reached by {', '.join(self.reached_by)}")
        if self.missed_by:
            message.append(f"not reached by {', '.join(self.missed_by)} either")
        return ", ".join(message)


def peer_votes(name: str, clusters: Iterable[Object], known: Mapping[str, Health]) -> PeerVotes:
    """Collect the probe results of Ready members for the named member."""
    reached: list[str] = []
    missed: list[str] = []
    for cluster in clusters:
        observer = cluster["metadata"]["name"]
        health = known.get(observer)
        if observer == name or health is None or health.phase != READY or health.misses:
            continue
        for sighting in _sightings(cluster):
            if sighting["cluster"] == name:
                (reached if sighting["answers"] else missed).append(observer)
    return PeerVotes(tuple(sorted(reached)), tuple(sorted(missed)))


def probe_targets(clusters: Iterable[Object], own: str) -> list[Object]:
    """Return the clusters that an agent should probe: other suspect members with a known address and CA."""
    return [
        cluster
        for cluster in clusters
        if cluster["metadata"]["name"] != own
        and (cluster.get("status") or {}).get("phase") in DOUBTED
        and cluster["spec"].get("serverAddressByClientCIDRs")
        and cluster["spec"].get("caBundle")
    ]


def updated(before: Iterable[Object], seen: Mapping[str, bool], now: str) -> list[Object]:
    """Return the status entries. Unchanged results keep their timestamp, which avoids needless writes."""
    known = {sighting["cluster"]: sighting for sighting in before}
    sightings: list[Object] = []
    for name in sorted(seen):
        old = known.get(name)
        same = old is not None and old["answers"] == seen[name]
        sightings.append(old if same and old is not None else {"cluster": name, "answers": seen[name], "time": now})
    return sightings


def _sightings(cluster: Object) -> Iterable[Object]:
    return (cluster.get("status") or {}).get("sightings") or ()
