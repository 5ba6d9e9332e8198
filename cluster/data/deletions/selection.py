"""Which deleted objects a cluster keeps, and which deletions end early because too many are kept. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple, Self

from cluster.api.storage.claims import is_bound_to
from cluster.api.storage.local_volumes import is_local
from cluster.data.applications.carrying.rules import stays
from cluster.data.applications.carrying.table import Way
from cluster.data.applications.contents import is_retained
from cluster.data.applications.objects import HELM_NAME, runs_pods
from cluster.data.deletions.entries import Role, is_uninstalled
from cluster.data.deletions.records import NAMESPACE, Deletion, KeptObject
from cluster.data.kinds import CLAIMS, KEYED_KINDS, MANAGED, RESTORING, VOLUME_MOVE, is_drill_namespace, kind_of
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of


class Amount(NamedTuple):
    objects: int = 0
    bytes: int = 0

    def plus(self, objects: int, size: int) -> Self:
        return self._replace(objects=self.objects + objects, bytes=self.bytes + size)

    def exceeds(self, limit: "Amount", share: float = 1) -> bool:
        return self.objects > limit.objects * share or self.bytes > limit.bytes * share


NAMESPACE_LIMIT, CLUSTER_LIMIT = Amount(2000, 32 * 2**20), Amount(8000, 96 * 2**20)
"""The API server keeps no more. Old deletions end above half of that, so that a new one has room."""
_SHARE = 0.5
YOUNG_WITH_FILES = 100
"""So many deletions of test runs keep files. Each volume costs its kubelet a little time, however small it is."""


def release_of(obj: Object) -> str:
    """Return the Helm release of one of its objects or records."""
    if obj["kind"] in KEYED_KINDS and labels_of(obj).get("owner") == "helm":
        return labels_of(obj).get("name", "")
    return annotations_of(obj).get(HELM_NAME, "")


def is_kept(obj: Object, namespace: Object) -> bool:
    """Return False for what a controller or a federation creates again, and for what is temporary."""
    if name_of(namespace) == NAMESPACE or is_drill_namespace(namespace) or VOLUME_MOVE in labels_of(obj):
        return False
    if kind_of(obj) != CLAIMS.kind:
        return MANAGED not in labels_of(obj) and not stays(obj, Way.UNDO)
    # A Pod also owns the claim that a StatefulSet has scaled away, whose name ends with that of the Pod.
    owners = [each for each in obj["metadata"].get("ownerReferences") or () if not _is_replica(each, obj)]
    has_all_files = RESTORING not in annotations_of(obj)
    return has_all_files and not stays({**obj, "metadata": {**obj["metadata"], "ownerReferences": owners}}, Way.UNDO)


def _is_replica(owner: Object, claim: Object) -> bool:
    return name_of(claim).endswith(f"-{owner['name']}") and not name_of(claim).startswith(f"{owner['name']}-")


def role_of(obj: Object, volume: Object | None, namespace: Object, user: str, *, is_ending: bool) -> Role | None:
    """Return the role of an object that `is_kept`, or None if it needs no entry. `volume` is that of a claim."""
    is_federated = MANAGED in labels_of(namespace) or is_retained(namespace)
    if kind_of(obj) == CLAIMS.kind:
        is_bound = volume is not None and is_bound_to(volume, obj)
        if is_retained(obj) and not is_ending and user.startswith("system:serviceaccount:"):
            return None  # a person has told a federation or a controller to discard these files
        if volume and is_bound and is_local(volume) and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
            return Role.DATA
        has_given_volume_away = volume is not None and not is_bound
        return None if has_given_volume_away or is_federated else Role.OTHER
    if is_ending:
        return None if is_federated else Role.DATA
    return Role.DATA if is_uninstalled(obj) or (release_of(obj) and runs_pods(obj)) else Role.OTHER


def amount_of(entries: Iterable[KeptObject]) -> Amount:
    sizes = [entry.size for entry in entries]
    return Amount(len(sizes), sum(sizes))


def is_established(deletion: Deletion) -> bool:
    return any(entry.is_established for entry in deletion.entries if entry.role != Role.OTHER)


def giving_way(deletions: Sequence[Deletion]) -> Iterator[Deletion]:
    """
    Yield the deletions to end, so that the others fit the limits. The newest one of all stays.

    A namespace first loses its own. Those of test runs go before others, and those without files before those with.
    """
    ranked = sorted(deletions, key=lambda each: (is_established(each), any(e.keeps_files for e in each.entries)))
    young = [each for each in deletions if each.volumes and not is_established(each)]
    yield from young[:-YOUNG_WITH_FILES]
    ended = {each.name for each in young[:-YOUNG_WITH_FILES]}
    total, own = Amount(), defaultdict[str, Amount](Amount)
    newest = {each.namespace: each for each in deletions}
    for deletion in (each for each in deletions if each.name not in ended):
        amount = amount_of(deletion.entries)
        total, own[deletion.namespace] = total.plus(*amount), own[deletion.namespace].plus(*amount)
    for is_own in (True, False):
        for deletion in (each for each in ranked if each.name not in ended):
            name = deletion.namespace
            if is_own and (deletion is newest[name] or not own[name].exceeds(NAMESPACE_LIMIT, _SHARE)):
                continue
            if is_own or (deletion is not deletions[-1] and total.exceeds(CLUSTER_LIMIT, _SHARE)):
                objects, size = amount_of(deletion.entries)
                total, own[name] = total.plus(-objects, -size), own[name].plus(-objects, -size)
                ended.add(deletion.name)
                yield deletion
