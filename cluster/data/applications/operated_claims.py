"""
Tells which custom resource a claim belongs to, and which claims must not stay beside restored ones. Pure.

An operator finds its claims by label, and gives a replaced instance a new name. If `db-4` has replaced `db-1` in
another cluster, and is restored beside the old `db-1`, the operator adopts both and may start from the old one.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from cluster.api.resources import by_kind
from cluster.data.applications.contents import ClaimSet, is_retained
from cluster.data.kinds import EXCLUDE, GROUP, MANAGED
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of

OWNER = f"{GROUP}/owner"
"""Annotation of a claim that was copied or retained without its owner reference: a `CustomOwner` as JSON."""
_SERIAL = re.compile(r"-[0-9]+(?=(-[a-z]+)*\Z)")
_COUNT = re.compile(r"count|members|nodes|servers|size|.*instances|.*replicas|replicaCount", re.IGNORECASE)


class CustomOwner(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    api_version: str
    kind: str
    name: str
    controller: bool = False

    @property
    def identity(self) -> tuple[str, str, str]:
        """Its group, kind and name, which are the same in every cluster."""
        return self.api_version.rpartition("/")[0], self.kind, self.name


def recorded_owner(claim: Object) -> CustomOwner | None:
    try:
        return msgspec.json.decode(annotations_of(claim).get(OWNER, ""), type=CustomOwner)
    except msgspec.DecodeError:
        return None


def custom_owner(claim: Object) -> CustomOwner | None:
    """
    Return the custom resource that owns a claim, or that owned it last.

    A former owner does not count as the controller. A person may have removed the reference so that the claim outlives
    the resource, and then no restore may add it again.
    """
    references = claim["metadata"].get("ownerReferences") or ()
    for each in sorted(references, key=lambda each: not each.get("controller")):
        if by_kind(each["apiVersion"], each["kind"]) is None:
            return CustomOwner(each["apiVersion"], each["kind"], each["name"], bool(each.get("controller")))
    former = recorded_owner(claim)
    return former and msgspec.structs.replace(former, controller=False)


def owner_annotation(claim: Object) -> dict[str, str]:
    """Return the annotation for a claim that is about to lose its owner references."""
    return {OWNER: msgspec.json.encode(owner).decode()} if (owner := custom_owner(claim)) else {}


def is_operated_by(claim: Object, resources: Collection[tuple[str, str, str]]) -> bool:
    """Return whether the claim has data of one of these resources, which are given by group, kind and name."""
    owner = custom_owner(claim)
    return owner is not None and owner.identity in resources and labels_of(claim).get(EXCLUDE) != "true"


def instance_counts(value: object) -> Iterator[int]:
    """Yield the numbers in a custom resource's spec that may say how many instances it has."""
    for key, inner in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        if isinstance(inner, int) and not isinstance(inner, bool) and _COUNT.fullmatch(str(key)):
            yield inner
        yield from instance_counts(inner)


def is_named_after(claim: str, resource: str) -> bool:
    return f"-{resource}-" in f"-{claim}-"


def is_still_wanted(claim: str, resources: Mapping[str, Collection[int]], used: Collection[str]) -> bool:
    """
    Return whether an operator's claim is absent although nothing shows that it was scaled away or replaced.

    Args:
        resources: the `instance_counts` of each custom resource, by its name.
        used: the claims that the application's Pods mount.
    """
    owners = (name for name, counts in resources.items() if counts and is_named_after(claim, name))
    if (owner := max(owners, key=len, default=None)) is None:
        return False  # it is gone with its resource
    if not _SERIAL.search(claim):
        return not any(is_named_after(other, owner) for other in used)
    siblings = sum(_SERIAL.sub("-*", other) == _SERIAL.sub("-*", claim) for other in used)
    return not siblings or (siblings not in resources[owner] and max(resources[owner]) > siblings)


def stale_claims(
    present: Iterable[Object], point: Iterable[Object], chosen: ClaimSet, used: Collection[str] = ()
) -> list[Object]:
    """
    Return the `present` claims that a point lacks, and that would be taken into use together with its claims.

    If only some claims of a resource are `chosen`, its others stay as they are. So does a claim without an owner that
    is `used` by a Pod, because the restored application has stopped by now.
    """
    live, saved = {name_of(claim): claim for claim in present}, {name_of(claim): claim for claim in point}
    owners = {
        name: owner.identity
        for name, claim in saved.items()
        if (owner := custom_owner(claim) or custom_owner(live.get(name, claim)))
    }
    restored = set(owners.values()) - {owner for name, owner in owners.items() if not chosen.includes(name)}
    models = [claim for name, claim in saved.items() if not chosen or owners.get(name) in restored]

    def is_stale(claim: Object) -> bool:
        if "true" in (labels_of(claim).get(MANAGED), labels_of(claim).get(EXCLUDE)):
            return False
        if custom_owner(claim):
            return is_operated_by(claim, restored)
        return name_of(claim) not in used and any(_is_sibling(claim, model) for model in models)

    return [claim for name, claim in sorted(live.items()) if name not in saved and is_stale(claim)]


def _is_sibling(claim: Object, model: Object) -> bool:
    """
    Return whether a claim that names no custom resource is another instance of the same database.

    That is so for the claims of an operator's StatefulSet, and for those that an earlier release has retained.
    """
    if _SERIAL.sub("-*", name_of(claim)) != _SERIAL.sub("-*", name_of(model)):
        return False
    own, common = labels_of(claim), labels_of(claim).items() & labels_of(model).items()
    return bool(common) and (is_retained(claim) or own == labels_of(model))
