"""Records the former StorageClass on the claims that Hanse 0.4.0 converted to instant copies, which left no mark."""

from collections.abc import Mapping, Sequence
from functools import partial

from cluster.api import resources
from cluster.api.storage.claims import annotation, class_of_claim, has_chosen_class
from cluster.api.storage.classes import INSTANT_CLASS, STORAGE_CLASSES, default_class
from cluster.client.rest import ApiClient
from cluster.data.applications.contents import contents_of
from cluster.data.applications.conversion import REPLACED_CLASS
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from federation.api.records.placed_data import data_in
from federation.api.resources import CLUSTER_OVERRIDE_POLICIES, OVERRIDE_POLICIES, PLACEMENTS
from federation.applications.description.objects import PROTECTION
from federation.membership.fleet import Fleet
from federation.placement.members import member_of
from federation.placement.policies import override_policy_of, overrides_for
from federation.placement.rendering.overrides import override
from federation.placement.volumes.patterns import as_pattern
from federation.upgrades.change import Change
from federation.upgrades.reading import from_members
from federation.upgrades.store_version import read_version

_SINCE_0_5 = "federation.hanse.io/protection-basis"
_STATEFUL_SETS = resources.named("statefulsets.apps")


async def check(fleet: Fleet) -> list[Change]:
    """Return a change for each such claim in the cluster with its application's data."""
    placements = await list_all(fleet.federation, PLACEMENTS)
    homes = {(key_of(each).namespace, data.cluster) for each in placements if (data := data_in(each))}
    in_members = await from_members(fleet, _unmarked_claims) if homes else {}
    changes = []
    for namespace, cluster in sorted(homes):
        listed, default = in_members.get(cluster, ([], ""))
        if not (claims := [claim for claim in listed if key_of(claim).namespace == namespace]):
            continue
        member, manifests = fleet.members[cluster].client, await _manifests(fleet, namespace, cluster)
        is_taken_over = await _is_from_protect_of_0_4(fleet.federation, namespace)
        for claim in claims:
            if (former := _former_class(claim, manifests, default, is_taken_over)) not in ("", INSTANT_CLASS):
                patch = {"metadata": {"annotations": {REPLACED_CLASS: former}}}
                record = partial(member.patch, CLAIMS, name_of(claim), patch, namespace=namespace)
                text = f"Claim {key_of(claim)} in {cluster} gets the annotation {REPLACED_CLASS}={former}"
                changes.append(Change(f"{text}, so that new claims of that class get instant copies too.", record))
    return changes


async def _unmarked_claims(member: ApiClient) -> tuple[Sequence[Object], str]:
    """Return the claims with instant copies that lack the annotation, and the name of the default class."""
    claims = [each for each in await list_all(member, CLAIMS) if class_of_claim(each) == INSTANT_CLASS]
    default = default_class(await list_all(member, STORAGE_CLASSES))
    return [each for each in claims if annotation(each, REPLACED_CLASS) is None], name_of(default) if default else ""


def _former_class(claim: Object, manifests: Mapping[str, Object], default: str, is_taken_over: bool) -> str:
    manifest = manifests.get(name_of(claim)) or manifests.get(as_pattern(name_of(claim)))
    if manifest is not None and class_of_claim(manifest) != INSTANT_CLASS:
        return class_of_claim(manifest) if has_chosen_class(manifest) else default
    # The takeover gave a template the class of its converted claim, and an operator's claim has no template.
    return default if is_taken_over and contents_of(claim).ancestors else ""


async def _is_from_protect_of_0_4(federation: ApiClient, namespace: str) -> bool:
    """Return whether 0.4.0 has written the schedule. That shows only until the store is converted."""
    schedules = [] if (await read_version(federation)).version else await list_all(federation, SCHEDULES, namespace)
    return any(PROTECTION in labels_of(each) and _SINCE_0_5 not in annotations_of(each) for each in schedules)


async def _manifests(fleet: Fleet, namespace: str, cluster: str) -> dict[str, Object]:
    """Return the manifest of each pattern of claims, with the overrides for this cluster."""
    stored = await list_if_served(fleet.federation, OVERRIDE_POLICIES, CLUSTER_OVERRIDE_POLICIES)
    policies = [override_policy_of(each) for each in stored if key_of(each).namespace in ("", namespace)]
    manifests = {}
    for kind in (_STATEFUL_SETS, CLAIMS):
        for template in await list_all(fleet.federation, kind, namespace):
            result = override(template, member_of(fleet.clusters[cluster]), overrides_for(template, policies), cluster)
            if kind == CLAIMS and not result.fault:
                manifests[name_of(template)] = result.obj
            for claim in () if result.fault else result.obj["spec"].get("volumeClaimTemplates") or ():
                manifests[f"{name_of(claim)}-{name_of(template)}-*"] = claim
    return manifests
