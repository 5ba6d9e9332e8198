"""Which replicated volumes are copied and promoted together. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.storage.replicas import Record
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of


@dataclass(frozen=True, slots=True)
class Member:
    """One replicated volume."""

    name: str
    record: Record
    volume: Object | None
    """None if it was deleted, or needs no replica any more."""
    claim: Object | None
    """None unless it is bound."""
    pods: Sequence[Object] = ()
    """Those that mount the claim and have not ended, without those of backups and restores."""
    evicted: Sequence[Object] = ()
    """Those that have ended, and that their kubelet keeps until their last writes are on another node."""


@dataclass(frozen=True, slots=True)
class Group:
    """Volumes on one node that share Pods. A volume without a claim is alone."""

    members: tuple[Member, ...]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.members)

    @property
    def records(self) -> dict[str, Record]:
        return {member.name: member.record for member in self.members}

    @property
    def claims(self) -> dict[str, Object]:
        """By the names of their volumes."""
        return {member.name: member.claim for member in self.members if member.claim is not None}

    @property
    def key(self) -> Key:
        """That of the first claim."""
        return next(map(key_of, self.claims.values()), Key("", self.names[0]))

    @property
    def node(self) -> str:
        return self.members[0].record.node

    @property
    def replica(self) -> str:
        """The node that has a complete copy of all volumes."""
        nodes = {member.record.replica for member in self.members}
        return nodes.pop() if len(nodes) == 1 else ""

    @property
    def others(self) -> list[str]:
        return list(dict.fromkeys(node for member in self.members for node in member.record.others))

    @property
    def given_up(self) -> set[str]:
        """The nodes that have lost a volume to a promotion, and may still have its last writes."""
        terms = (term for member in self.members for term in member.record.terms)
        return {term.node for term in terms if term.node != self.node}

    @property
    def is_revoked(self) -> bool:
        """Whether a promotion has begun."""
        return any(member.record.term is not None and member.record.term.is_revoked for member in self.members)

    @property
    def evicted(self) -> list[Object]:
        return list({pod["metadata"]["uid"]: pod for member in self.members for pod in member.evicted}.values())

    @property
    def pods(self) -> list[Object]:
        return list({pod["metadata"]["uid"]: pod for member in self.members for pod in member.pods}.values())

    @property
    def wanted_pods(self) -> list[Object]:
        """The Pods that another node would have to run. One that is being deleted stands for its successor."""
        return [pod for pod in self.pods if not is_being_deleted(pod)] or self.pods or self.evicted


def groups_of(members: Mapping[str, Member]) -> Iterator[Group]:
    """Join the volumes that share a Pod. A volume without Pods stays with its last partners, as for a CronJob."""
    users: dict[str, list[str]] = {}
    for member in members.values():
        for pod in member.pods:
            users.setdefault(pod["metadata"]["uid"], []).append(member.name)
    links = {name: set[str]() for name in members}
    for name, member in members.items():
        for other in _partners(member, users):
            partner = members.get(other)
            if partner and partner.claim and member.claim and partner.record.node == member.record.node:
                links[name].add(other)
                links[other].add(name)
    remaining = set(members)
    for name in sorted(members):
        found, pending = set[str](), {name} & remaining
        while pending:
            found |= pending
            pending = {other for each in pending for other in links[each]} - found
        remaining -= found
        if found:
            yield Group(tuple(members[each] for each in sorted(found)))


def _partners(member: Member, users: Mapping[str, list[str]]) -> Iterable[str]:
    return [name for pod in member.pods for name in users[pod["metadata"]["uid"]]] or member.record.partners
