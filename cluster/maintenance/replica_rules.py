"""
What a reboot or the removal of a node means for replicated claims. Pure.

The controller manager hands a volume over once its Pods have left a cordoned node, so the tools only decide when to
wait. The claims' conditions give the age of a replica, so no clocks are compared.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from cluster.api.quota import is_terminal
from cluster.api.storage.claims import is_bound_to
from cluster.api.storage.local_volumes import HOSTNAME, host_of_volume
from cluster.api.storage.replicas import CAN_SWITCH, Reason, Record, is_shutting_down, survival_of
from cluster.machinery.objects import (
    Key,
    Object,
    annotations_of,
    is_being_deleted,
    is_ready,
    key_of,
    labels_of,
    name_of,
)
from cluster.machinery.pod_claims import claim_keys
from cluster.maintenance.cordons import CORDONED_FOR
from cluster.maintenance.health import is_ignored

NOTICE_SECONDS = 5.0
"""The controller manager has chosen a node for a new replica this long after a node was cordoned or has joined."""


class Outlook(Enum):
    """What happens to a claim when its node is drained."""

    SWITCHES = auto()
    WAITS = auto()
    """It switches once its replica is current."""
    STAYS = auto()
    """Waiting would not help, so it is treated as a local claim."""


@dataclass(frozen=True, slots=True)
class ReplicatedClaim:
    claim: Object
    volume: Object
    record: Record
    nodes: Mapping[str, Object]
    """All Nodes of the cluster."""
    is_ignored: bool = False
    """A person has asked that nothing waits for its replica."""

    @property
    def key(self) -> Key:
        return key_of(self.claim)

    @property
    def reason(self) -> str:
        return survival.reason if (survival := survival_of(self.claim)) else ""

    @property
    def is_down(self) -> bool:
        """Whether the node with the current files has failed, or is rebooting."""
        is_given_up = self.reason in (Reason.PROMOTING, Reason.WAITING_FOR_NODE)
        return is_given_up or not _is_up(self.nodes.get(self.record.node))

    def is_on(self, node: str) -> bool:
        """The volume's node affinity follows the record a moment later."""
        host = labels_of(self.nodes.get(node, {"metadata": {}})).get(HOSTNAME, node)
        return node == self.record.node or host == host_of_volume(self.volume)

    def depends_on(self, node: str) -> bool:
        """Return whether the node has the replica, and the claim's own node is down."""
        return self.record.replica == node and self.is_down

    def uncopied_since(self, node: str) -> str:
        """Return the time after which only this former node may have writes, or "" once they are retained."""
        former = (term for term in self.record.terms if term.node == node != self.record.node)
        return next((term.complete_until for term in former), "")

    def spare_nodes(self, leaving: Collection[str]) -> list[Object]:
        """Return the nodes that could have its directories after these have left. It needs two."""
        return [node for name, node in self.nodes.items() if name not in leaving and _is_usable(node)]


def replicated_claims(
    records: Mapping[str, Record],
    volumes: Iterable[Object],
    claims: Iterable[Object],
    nodes: Iterable[Object],
    namespaces: Iterable[Object] = (),
) -> list[ReplicatedClaim]:
    """Return the claims whose volumes have a record. Any other claim is tied to its node."""
    recorded = {name_of(volume): volume for volume in volumes if name_of(volume) in records}
    by_name, ignored = {name_of(node): node for node in nodes}, set(map(name_of, filter(is_ignored, namespaces)))
    return [
        ReplicatedClaim(
            claim, volume, records[name_of(volume)], by_name, is_ignored(claim) or key_of(claim).namespace in ignored
        )
        for claim in claims
        if (volume := recorded.get(claim["spec"].get("volumeName") or "")) is not None
        and is_bound_to(volume, claim)
        and not is_being_deleted(claim)
    ]


def outlook(claim: ReplicatedClaim) -> Outlook:
    """The condition lags behind a cordon, so the Nodes count too."""
    reason, record = claim.reason, claim.record
    if reason in (*CAN_SWITCH, Reason.SWITCHING) and _is_usable(claim.nodes.get(record.replica)) and not claim.is_down:
        return Outlook.SWITCHES
    if claim.is_ignored or reason in (Reason.POD_CANNOT_MOVE, Reason.NO_OTHER_NODE):
        return Outlook.STAYS
    # Hanse undoes its cordons, and the controller replaces a node that has failed. A person's cordon may last.
    others = (claim.nodes[name] for name in record.others if name in claim.nodes)
    is_expected = any(not _is_cordoned(node) or CORDONED_FOR in annotations_of(node) for node in others)
    return Outlook.WAITS if is_expected or not reason else Outlook.STAYS


def describe_wait(claim: ReplicatedClaim) -> str:
    """The text has no time, so that it changes only with the state."""
    record, subject = claim.record, f"claim {claim.key}"
    if claim.is_down:
        return f"node {record.node} of {subject} is down"
    if record.replica and not _is_usable(claim.nodes.get(record.replica)):
        return f"the replica of {subject} is on node {record.replica}, which is cordoned or down"
    states = {
        Reason.SWITCHING: f"{subject} is switching to node {record.replica}",
        Reason.IMAGE_MISSING: f"node {record.replica} lacks an image for the Pods of {subject}",
        Reason.FIRST_COPY: f"the first copy of {subject} is not complete",
    }
    return next((text for state, text in states.items() if state == claim.reason), f"{subject} has no current replica")


def awaited_replica(claims: Iterable[ReplicatedClaim], node: str = "") -> str:
    """Return what must happen before this node is cordoned, or before any node is. Empty if nothing."""
    for claim in claims:
        is_involved = not node or node in (claim.record.node, *claim.record.others)
        is_unsettled = outlook(claim) is Outlook.WAITS or claim.reason == Reason.SWITCHING
        if is_involved and is_unsettled and not claim.is_ignored:
            return describe_wait(claim)
    return ""


def needed_replica(claims: Iterable[ReplicatedClaim], node: str) -> str:
    """Return why the node must not reboot although it is drained: a claim can continue only from its replica."""
    return next((describe_wait(claim) for claim in claims if claim.depends_on(node) and not claim.is_ignored), "")


def still_leaving(claims: Sequence[ReplicatedClaim], node: str, pods: Sequence[Object]) -> str:
    """Return which claim has yet to leave a drained node. One stays if any of the node's `pods` needs its group."""
    used = {key for pod in pods if not is_terminal(pod) for key in claim_keys(pod)}
    ending = (pod for pod in pods if is_terminal(pod) and pod["metadata"].get("deletionGracePeriodSeconds"))
    unsent = {key for pod in ending for key in claim_keys(pod)}  # the kubelet keeps such a Pod until then
    for claim in claims:
        is_due = claim.record.node != node or outlook(claim) is not Outlook.STAYS
        if claim.is_on(node) and is_due and not claim.is_ignored and used.isdisjoint(_group(claim, claims)):
            return f"claim {claim.key} has not left the node yet"
        if claim.key in unsent and not claim.is_ignored:
            return f"the last writes of claim {claim.key} are not on another node yet"
    return ""


def following_claims(claims: Sequence[ReplicatedClaim], pods: Sequence[Object]) -> Iterator[Key]:
    """Yield the claims that switch as soon as one of a node's Pods has ended, because no other needs their group."""
    for claim in claims:
        group = _group(claim, claims)
        if outlook(claim) is Outlook.SWITCHES and sum(bool(group & claim_keys(pod)) for pod in pods) <= 1:
            yield claim.key


def apart(batch: Sequence[str], records: Iterable[Record]) -> list[list[str]]:
    """Split a batch of nodes, so that no claim loses its node and its replica together."""
    related = [{record.node, *record.others} for record in records]
    parts: list[list[str]] = []
    for name in batch:
        partners = set[str]().union(*(nodes for nodes in related if name in nodes))
        if (part := next((part for part in parts if partners.isdisjoint(part)), None)) is None:
            parts.append(part := [])
        part.append(name)
    return parts


def _group(claim: ReplicatedClaim, claims: Iterable[ReplicatedClaim]) -> set[Key]:
    return {claim.key, *(other.key for other in claims if name_of(other.volume) in claim.record.partners)}


def _is_cordoned(node: Object) -> bool:
    return bool((node.get("spec") or {}).get("unschedulable"))


def _is_up(node: Object | None) -> bool:
    return node is not None and is_ready(node) and not is_shutting_down(node)


def _is_usable(node: Object | None) -> bool:
    return node is not None and _is_up(node) and not _is_cordoned(node)
