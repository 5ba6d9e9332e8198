"""Finds the cluster in which a namespace runs, and chooses its standbys."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from cluster.client.rest import ApiClient
from cluster.data.applications.objects import is_generated, runs_pods
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, SESSION, STANDBY, WORKLOADS
from cluster.machinery.objects import Object, labels_of, name_of
from federation.applications.command.options import Options, rejected
from federation.applications.decisions.planning import candidates_for
from federation.applications.operations.moves.member_objects import is_left_behind
from federation.membership.abilities import abilities_of
from federation.membership.retention.marks import is_managed, is_retained
from federation.placement.members import member_of
from federation.placement.policies import DEFAULT_POLICY
from federation.placement.tenancy.allowed_clusters import restricted

_REPEAT_WHEN_READY = "`federate status` says why. Repeat the command when the member is Ready."


@dataclass(frozen=True, slots=True)
class Presence:
    """What a member has in the namespace."""

    has_data: bool = False
    has_own_workloads: bool = False
    """Whether it has workloads that are not federated."""
    replicas: int = 0
    """The Pods that its federated workloads ask for."""

    @property
    def is_home(self) -> bool:
        return self.has_data or self.has_own_workloads


def is_current_claim(claim: Object) -> bool:
    """Return False for what a failover, a standby or a backup has left."""
    is_auxiliary = is_retained(claim) or labels_of(claim).keys() & {STANDBY, SESSION}
    return not (is_auxiliary or claim["metadata"].get("deletionTimestamp"))


async def _presence(member: ApiClient, namespace: str) -> Presence:
    claims = filter(is_current_claim, await list_all(member, CLAIMS, namespace))
    listed = [obj for kind in WORKLOADS for obj in await list_all(member, kind, namespace)]
    workloads = [obj for obj in listed if runs_pods(obj) and not is_generated(obj) and not is_left_behind(obj)]
    return Presence(
        any(claim["spec"].get("volumeName") for claim in claims),
        any(not is_managed(obj) and not obj["metadata"].get("ownerReferences") for obj in workloads),
        sum(obj["spec"].get("replicas", 0) for obj in workloads if is_managed(obj)),
    )


async def read_presence(members: Mapping[str, ApiClient], namespace: str) -> dict[str, Presence]:
    """Raises ApiError."""
    found = await asyncio.gather(*(_presence(member, namespace) for member in members.values()))
    return dict(zip(members, found, strict=True))


def choose_primary(
    options: Options, presence: Mapping[str, Presence], with_claims: Collection[str], passed_over: Collection[str]
) -> str:
    """`with_claims` has the clusters of the federated workloads that have claims. Raises WrongInputError."""
    namespace = options.namespace
    move = f"`federate migrate move KIND/NAME -n {namespace} --from CLUSTER --to CLUSTER --with-data`"
    if len(with_claims) > 1:
        why = f"workloads of namespace {namespace} have claims in {' and '.join(sorted(with_claims))}"
        raise rejected(why, f"An application has its data in one cluster. Move them together with {move}.")
    homes = sorted(with_claims or (name for name, each in presence.items() if each.is_home))
    if options.cluster and homes and options.cluster not in homes:
        why = f"namespace {namespace} runs in {' and '.join(homes)}, and not in {options.cluster}"
        raise rejected(why, f"Protect it where it is, and then move it with {move}.")
    if len(homes) > 1 and not options.cluster:
        why = f"{' and '.join(homes)} each have claims or their own workloads in namespace {namespace}"
        raise rejected(why, "Name the one to protect with --cluster.")
    others = sorted(
        presence.keys() - {*options.standbys, *passed_over}, key=lambda name: (-presence[name].replicas, name)
    )
    if not (primary := options.cluster or next(iter(homes or others), "")):
        raise rejected("no member is Ready to run the application", "Check `federate status`.")
    return primary


def ineligible(clusters: Mapping[str, Object], namespace: Object | None) -> Mapping[str, str]:
    """Return why a failover would pass over each member, such as a taint or a restriction of the namespace."""
    members = {name: member_of(cluster) for name, cluster in clusters.items()}
    return candidates_for("", list(members.values()), restricted(DEFAULT_POLICY, namespace, members), ())[1]


def choose_standbys(
    options: Options,
    primary: str,
    clusters: Mapping[str, Object],
    presence: Mapping[str, Presence],
    passed_over: Mapping[str, str],
) -> Sequence[str]:
    """The default is one member, if possible one that can be warm and is in another region. Raises WrongInputError."""

    def obstacle(name: str) -> str:
        if name == primary:
            return f"{name} runs the application"
        if name not in presence:
            return f"{name} is not Ready"
        if not (abilities := abilities_of(clusters[name])).backups:
            return abilities.limits[0].rstrip(".")
        if name in passed_over:
            return f"{name} is passed over: {passed_over[name]}"
        return f"{name} has its own workloads in namespace {options.namespace}" * presence[name].has_own_workloads

    def rank(name: str) -> tuple[object, ...]:
        member, is_warm = member_of(clusters[name]), abilities_of(clusters[name]).warm_standby
        is_near = clusters[name]["spec"].get("region") == clusters[primary]["spec"].get("region")
        return presence[name].has_data, not is_warm, member.capacity.nodes == 0, is_near, name

    if unusable := next(filter(obstacle, options.standbys), ""):
        advice = "Choose another one with --standby." if unusable in (primary, *presence) else _REPEAT_WHEN_READY
        raise rejected(f"a standby cannot be used: {obstacle(unusable)}", advice)
    others = [name_of(cluster) for cluster in clusters.values() if name_of(cluster) != primary]
    if not (usable := [name for name in others if not obstacle(name)]):
        why = "; ".join(map(obstacle, others)) or f"{primary} is the only member"
        advice = "Add one with `federate join`." if presence.keys() >= set(others) else _REPEAT_WHEN_READY
        raise rejected(f"no member can be the standby: {why}", advice)
    return list(dict.fromkeys(options.standbys)) or [min(usable, key=rank)]
