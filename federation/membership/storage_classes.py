"""
Gives a member a StorageClass under the name that an application uses elsewhere.

Claims, StatefulSets, operators and backups then need no translation, and no immutable field differs between members.
"""

import contextlib

from cluster.api.storage.claims import class_of_claim
from cluster.api.storage.classes import NO_PROVISIONER, STORAGE_CLASSES, default_class
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import NotFound
from federation.membership.tokens import MEMBER_LABEL

COPY_OF = "federation.hanse.io/copy-of"
"""Annotation of such a class: the name of the member's own one."""
_FOR_ONE_NODE = frozenset({
    "rancher.io/local-path", "openebs.io/local", "ebs.csi.aws.com", "pd.csi.storage.gke.io", "disk.csi.azure.com",
    "dobs.csi.digitalocean.com", "csi.hetzner.cloud",
})  # fmt: skip
"""Provisioners of common default classes that refuse a ReadWriteMany file system. No API says that of a class."""


class StorageClassError(Exception):
    """The member cannot get the class. The message says why."""


async def provide_class(member: ApiClient, name: str, like: str = "", *, dry_run: bool = False) -> str:
    """
    Create the class `name` as a copy of `like`, or of the default class. Return that one, or "" if `name` exists.

    Raises StorageClassError or ApiError.
    """
    if problems := dns_subdomain(name):
        raise StorageClassError(f"{name!r} is not the name of a StorageClass: {problems[0]}")
    classes = {name_of(each): each for each in await list_all(member, STORAGE_CLASSES)}
    if name in classes:
        if like not in ("", name, annotations_of(classes[name]).get(COPY_OF)):
            raise StorageClassError(f"the StorageClass {name} exists, and is not a copy of {like}")
        return ""
    if (original := classes.get(like) if like else default_class(classes.values())) is None:
        missing = f"StorageClass {like}" if like else "default StorageClass"
        raise StorageClassError(f"there is no {missing}; the cluster has {', '.join(sorted(classes)) or 'none'}")
    if original["provisioner"] == NO_PROVISIONER:
        raise StorageClassError(f"the StorageClass {name_of(original)} creates no volumes, so a copy would have none")
    if not dry_run:
        metadata = {"name": name, "labels": {MEMBER_LABEL: "federation"}, "annotations": {COPY_OF: name_of(original)}}
        await member.create(STORAGE_CLASSES, {**original, "metadata": metadata})
    return name_of(original)


def why_not_shared(storage_class: Object) -> str:
    """Return why a copied class cannot serve ReadWriteMany claims. A class that a person has written is trusted."""
    name, original = name_of(storage_class), annotations_of(storage_class).get(COPY_OF)
    if not original or storage_class["provisioner"] not in _FOR_ONE_NODE:
        return ""
    return f"StorageClass {name} is a copy of {original}, which has no ReadWriteMany volumes; replace {name} there"


async def remove_unused_classes(member: ApiClient) -> list[str]:
    """Delete the copies that no claim uses, and return a message about the others. Raises ApiError."""
    copies: set[str] = set()
    with contextlib.suppress(NotFound):
        copies = set(map(name_of, await list_all(member, STORAGE_CLASSES, "", MEMBER_LABEL)))
    used = copies.intersection(map(class_of_claim, await list_all(member, CLAIMS))) if copies else copies
    for name in sorted(copies - used):
        with contextlib.suppress(NotFound):
            await member.delete(STORAGE_CLASSES, name)
    return [f"It keeps the StorageClass {name}, because claims use it." for name in sorted(used)]
