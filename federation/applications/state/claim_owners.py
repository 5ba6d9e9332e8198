"""Finds the federated object that each claim belongs to, and the owners that a user has deleted."""

from collections.abc import Collection, Mapping, Sequence

from cluster.data.applications.inventory import Owner
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object
from federation.api.records.state import ClaimOwner, DataState
from federation.api.refs import Ref
from federation.applications.decisions.situation import Ownership
from federation.applications.inventory.source import Source
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.membership.retention.stateful_sets import DELETE, POLICY_FIELD, has_claims, ordinals_of
from federation.placement.record import record_of
from federation.placement.reports import NO_REPORT
from federation.placement.volumes.patterns import claims_of, matches, may_have_data, owner_of


def ownership_of(
    templates: Templates,
    store: PlacementStore,
    namespace: str,
    followers: Sequence[Object],
    state: DataState,
    source: Source | None,
) -> Ownership:
    def ref(owner: ClaimOwner) -> Ref:
        return Ref(owner.group, owner.kind, namespace, owner.name)

    def exists(owner: ClaimOwner) -> bool:
        return (template := templates.get(ref(owner))) is not None and template["metadata"]["uid"] == owner.uid

    def is_pending(owner: ClaimOwner) -> bool:
        if (stored := store.get(ref(owner))) is None:
            return False
        record, template = record_of(stored), templates.get(ref(owner))
        if any(each.cluster == state.cluster for each in record.tombstones):
            return True
        if template is None or template["metadata"]["uid"] != record.uid:
            return state.cluster in record.holders()
        observed = store.reports(stored).get(state.cluster, NO_REPORT).observed
        return has_claims(template) and observed != template["metadata"]["generation"]

    earlier = state.claim_owners or {}
    operated = {name: Owner(each.group, each.kind, each.name) for name, each in earlier.items() if exists(each)}
    names = {name for name, _ in state.saved_contents()}.union(state.claim_nodes, (each.name for each in state.deleted))
    owners, scaled_away = _owners(followers, names, operated | (source.operated_by if source else {}))
    return Ownership(
        owners=owners,
        deleted={name for name, owner in earlier.items() if not exists(owner)},
        scaled_away=scaled_away,
        pending={each.owner.uid for each in state.deleted if is_pending(each.owner)},
    )


def _owners(
    followers: Sequence[Object], names: Collection[str], operated: Mapping[str, Owner]
) -> tuple[dict[str, ClaimOwner], set[str]]:
    """Return the owner of each claim, and the claims that a StatefulSet has deleted by scaling down. Pure."""
    owners: dict[str, ClaimOwner] = {}
    scaled_away = set[str]()
    ranked = sorted(followers, key=lambda each: (each["kind"] != CLAIMS.kind, not has_claims(each), owner_of(each)))
    for template in (each for each in ranked if each["kind"] == CLAIMS.kind or may_have_data(each)):
        owner, patterns = owner_of(template), set(claims_of(template))
        policy = template["spec"].get(POLICY_FIELD) or {} if has_claims(template) else {}
        for name in sorted(set(names).difference(owners, scaled_away)):
            is_replica = name not in patterns and matches(name, patterns)
            is_beyond = is_replica and policy and int(name.rpartition("-")[2]) not in ordinals_of(template)
            if is_beyond and policy.get("whenScaled") == DELETE:
                scaled_away.add(name)
            elif is_replica or name in patterns or operated.get(name) == owner:
                deletes = owner.kind == CLAIMS.kind or (is_replica and policy.get("whenDeleted") == DELETE)
                owners[name] = ClaimOwner(*owner, template["metadata"]["uid"], deletes and not is_beyond)
    return dict(sorted(owners.items())), scaled_away
