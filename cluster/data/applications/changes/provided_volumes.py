"""
Keeps claims from a backup or another cluster from binding a volume that an administrator has provided.

Such a volume can have other data, or be any directory of a node. A claim with a selector can bind no other kind.
"""

import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.api.resources import named
from cluster.api.storage.claims import class_of_claim, class_of_volume, requested_bytes
from cluster.api.storage.classes import NO_PROVISIONER, STORAGE_CLASSES, default_class
from cluster.client.rest import ApiClient
from cluster.data.applications.contents import is_lost
from cluster.data.applications.objects import cleaned
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import pod_of
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, kind_of
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, labels_of, name_of
from cluster.machinery.quantity import parse_quantity
from cluster.machinery.status_errors import Forbidden, NotFound

_VOLUMES = named("persistentvolumes")
_MAX_REPLICAS = 1000
_TO_ALLOW = "Reserve a volume for the claim with spec.claimRef, or map its StorageClass, to itself if need be."
_TO_SELECT = "Create a volume that it selects, or first create the claim yourself, without a selector."


class Storage(NamedTuple):
    classes: Sequence[Object] = ()
    volumes: Sequence[Object] = ()


async def read_storage(client: ApiClient) -> Storage:
    """A tenant cannot list these, and can bind a free volume with a claim of its own. Raises ApiError."""
    with contextlib.suppress(Forbidden, NotFound):
        return Storage(await list_all(client, STORAGE_CLASSES), await list_all(client, _VOLUMES))
    return Storage()


async def require_new_volumes(
    client: ApiClient,
    claims: Iterable[Object],
    namespace: str,
    storage_classes: Mapping[str, str] | None = None,
    replaced: Collection[str] = (),
    *,
    may_bind: bool = False,
) -> None:
    """Check the claims that will be created: the missing, lost and `replaced` ones. Raises BackupError."""
    if found := await obstacles(client, claims, namespace, storage_classes, may_bind=may_bind):
        present = [claim for claim in await list_all(client, CLAIMS, namespace) if name_of(claim) not in replaced]
        if names := found.keys() - {name_of(claim) for claim in present if not is_lost(claim)}:
            raise found[min(names)]


async def obstacles(
    client: ApiClient,
    claims: Iterable[Object],
    namespace: str,
    storage_classes: Mapping[str, str] | None = None,
    *,
    may_bind: bool = False,
) -> dict[str, BackupError]:
    """Return why a copy must not or cannot get a volume, by the name of its claim. Raises ApiError."""
    doubtful = [claim for claim in claims if not may_bind or claim["spec"].get("selector")]
    if not doubtful or not any(storage := await read_storage(client)):
        return {}
    found = {}
    for claim in doubtful:
        name = name_of(claim)
        if _selects_nothing(cleaned(claim, namespace, storage_classes), namespace, storage):
            found[name] = BackupError(f"claim {name} has a selector that matches no free volume", _TO_SELECT)
        elif not may_bind and provided_claim(claim, namespace, storage, storage_classes):
            found[name] = BackupError(f"claim {name} would bind a volume that an administrator has provided", _TO_ALLOW)
    return found


def _selects_nothing(claim: Object, namespace: str, storage: Storage) -> bool:
    """No provisioner creates a volume for such a claim. A volume that is reserved for it needs no labels."""
    if not (selector := claim["spec"].get("selector")):
        return False
    return not any(
        (holder.get("namespace"), holder.get("name")) == (namespace, name_of(claim))
        if (holder := volume["spec"].get("claimRef"))
        else selector_of(selector).matches(labels_of(volume))
        for volume in storage.volumes
    )


def provided_claim(
    obj: Object, namespace: str, storage: Storage, storage_classes: Mapping[str, str] | None = None
) -> str:
    """Name a claim of the object's copy that would bind an existing volume without a person's consent. Pure."""
    if kind_of(obj) != CLAIMS.kind and pod_of(obj) is None:
        return ""
    chosen = set((storage_classes or {}).values())
    for names, claim in _claims_in(cleaned(obj, namespace, storage_classes)):
        if claim["spec"].get("volumeName") or _binds_existing(claim, names, namespace, storage, chosen):
            return names[0]
    return ""


def _claims_in(obj: Object) -> Iterator[tuple[list[str], Object]]:
    """Yield each claim or template, with the names of the claims that it stands for."""
    if (pod := pod_of(obj)) is None:
        yield [name_of(obj)], obj
        return
    for template in obj["spec"].get("volumeClaimTemplates") or ():
        first, replicas = (obj["spec"].get("ordinals") or {}).get("start") or 0, obj["spec"].get("replicas") or 1
        ordinals = range(first, first + max(1, min(replicas, _MAX_REPLICAS)))
        yield [f"{name_of(template)}-{name_of(obj)}-{ordinal}" for ordinal in ordinals], template
    for volume in (pod.get("spec") or {}).get("volumes") or ():
        if template := (volume.get("ephemeral") or {}).get("volumeClaimTemplate"):
            yield [f"{name_of(obj)}-{volume['name']}"], template


def _binds_existing(
    claim: Object, names: Collection[str], namespace: str, storage: Storage, chosen: Collection[str]
) -> bool:
    is_classless = claim["spec"].get("storageClassName") == ""
    name = class_of_claim(claim) or ("" if is_classless else name_of(default_class(storage.classes) or {}))
    volumes = [volume["spec"] for volume in storage.volumes if class_of_volume(volume) == name]
    holders = [spec["claimRef"] for spec in volumes if spec.get("claimRef")]
    if name in chosen or {holder.get("name") for holder in holders if holder.get("namespace") == namespace} >= {*names}:
        return False
    is_static = any(name_of(entry) == name and entry["provisioner"] == NO_PROVISIONER for entry in storage.classes)
    free = [parse_quantity(spec["capacity"]["storage"]) for spec in volumes if not spec.get("claimRef")]
    fits = bool(free) and int(max(free)) >= requested_bytes(claim)
    return bool(is_static or (is_classless and not name) or claim["spec"].get("selector") or fits)
