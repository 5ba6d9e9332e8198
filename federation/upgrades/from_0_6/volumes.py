"""
Lists the workloads that stay with their data from now on, and the claims that they have left behind.

The placement controller keeps each one where it runs. For one that is scaled to zero, this records where that was.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object, annotations_of, name_of
from federation.api.refs import Ref, placement_key
from federation.api.resources import PLACEMENTS
from federation.membership.fleet import Fleet
from federation.membership.retention.marks import SINCE
from federation.placement.dependencies import dependencies_of
from federation.placement.record import Record
from federation.placement.volumes.homes import Home, Volumes, are_by_ordinal, clusters_of, whole, with_idle_ordinals
from federation.placement.volumes.patterns import matches
from federation.placement.volumes.running import running_homes
from federation.placement.volumes.usage import Usage, outlasts_deletion, usage_of
from federation.placement.workloads import JOB
from federation.upgrades.change import Change
from federation.upgrades.reading import from_members, placed_templates

Claims = Mapping[str, Sequence[Object]]
"""A workload's claims in each member that answers."""


async def check_volumes(fleet: Fleet) -> list[Change]:
    unchecked = []
    for ref, (template, record) in (await placed_templates(fleet.federation)).items():
        usage = usage_of(template, ((each.kind, each.name) for each in dependencies_of(template)))
        is_known = record.follows is not None or (record.volumes is not None and record.volumes.homes)
        if usage.claims and not is_known and ref[:2] != JOB:
            unchecked.append((ref, template, record, usage))
    in_members = await from_members(fleet, lambda member: list_all(member, CLAIMS)) if unchecked else {}
    uids = {name: cluster["spec"].get("uid") or "" for name, cluster in fleet.clusters.items()}
    changes = []
    for ref, template, record, usage in unchecked:
        claims = {name: [each for each in found if _is_of(each, ref, usage)] for name, found in in_members.items()}
        if homes := running_homes(record, uids):
            if record.volumes is None:
                changes.append(Change(_describe(ref, record, usage, homes if usage.own else whole(homes), claims)))
        elif homes := _last_used(usage, claims, uids):
            volumes = Volumes(usage.claims, homes, is_retained=outlasts_deletion(template, usage))
            patch, key = {"spec": {"volumes": volumes.as_json()}}, placement_key(ref)
            write = partial(fleet.federation.patch, PLACEMENTS, key.name, patch, namespace=key.namespace)
            changes.append(Change(_describe(ref, record, usage, homes, claims), write, needs_release=True))
    return changes


def _is_of(claim: Object, workload: Ref, usage: Usage) -> bool:
    has_data = claim["metadata"]["namespace"] == workload.namespace and claim["spec"].get("volumeName")
    return bool(has_data) and matches(name_of(claim), usage.claims)


def _ordinal(claim: Object) -> int:
    return int(name_of(claim).rpartition("-")[2])


def _last_used(usage: Usage, claims: Claims, uids: Mapping[str, str]) -> tuple[Home, ...]:
    """A claim is marked as retained when its Pod leaves the cluster, so an unmarked one is the newest."""

    def age(entry: tuple[str, Object]) -> tuple[str, str]:
        return annotations_of(entry[1]).get(SINCE) or "9", entry[1]["metadata"]["creationTimestamp"]

    oldest_first = sorted(((name, claim) for name in sorted(claims) for claim in claims[name]), key=age)
    if usage.named:
        return tuple(Home(name, uids[name]) for name, _ in oldest_first[-1:])
    newest = {_ordinal(claim): name for name, claim in oldest_first}
    return with_idle_ordinals([Home(name, uids[name], ordinal, 1) for ordinal, name in newest.items()], ())


def _describe(ref: Ref, record: Record, usage: Usage, homes: Sequence[Home], claims: Claims) -> str:
    clusters = clusters_of(homes)
    text = f"{ref} stays with its data in {', '.join(sorted(clusters))}, and no longer fails over without it."
    if len(clusters) > 1 and (usage.named or not are_by_ordinal(homes)):
        text += " Each of these clusters has different data. To keep one, select only that cluster in a policy."
    if returns := sorted(entry.cluster for entry in record.displaced):
        text += f" Its failback to {', '.join(returns)} is cancelled."

    def is_current(cluster: str, claim: Object) -> bool:
        if not are_by_ordinal(homes) or name_of(claim) in usage.named:
            return cluster in clusters
        return all(home.cluster == cluster for home in homes if _ordinal(claim) in home.ordinals)

    left = [
        f"{name_of(claim)} in {name}"
        for name in sorted(claims)
        for claim in claims[name]
        if not is_current(name, claim)
    ]
    silent = {*returns, *(entry.cluster for entry in record.left_volumes)} - claims.keys()
    left += (f"{', '.join(usage.claims)} in {name}, which does not answer" for name in sorted(silent))
    return text + (f" These claims are left behind: {'; '.join(left)}." if left else "")
