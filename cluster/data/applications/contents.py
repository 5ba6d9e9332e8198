"""
The identity of a claim's contents, and what they were copied from. Pure.

A claim that was never restored has an identity without any annotation. The annotations are valid only for the claim
and the volume that they were written for, so a claim that is created from an exported manifest inherits nothing.
"""

import datetime as dt
import hashlib
import secrets
from collections.abc import Collection
from dataclasses import dataclass
from typing import Annotated

import msgspec

from cluster.api.storage.replicas import survival_of
from cluster.data.applications.workloads import is_replica_claim
from cluster.data.kinds import CONTENTS, LOST, MAY_BE_EMPTIED, RETAINED
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of

Time = Annotated[dt.datetime, msgspec.Meta(tz=True)]
WHOLE = 2**53 - 1
"""The sequence number of a parent that was copied after its last write, as a move does."""
UNKNOWN = ""
"""The identity of the contents in a backup that recorded none."""
MANY_FILES = 10
_ANCESTORS = 8
_SMALL_BYTES = 64 * 1024
"""Some programs rewrite a few files of up to this total size at each start."""


@dataclass(frozen=True, slots=True)
class ClaimSet:
    """The claims of an application. A set that names nothing stands for all claims."""

    names: tuple[str, ...] = ()
    templates: tuple[str, ...] = ()
    """Names of StatefulSets' claims without their ordinal."""

    @classmethod
    def of(cls, spec: Object) -> "ClaimSet":
        return cls(tuple(spec.get("claims") or ()), tuple(spec.get("claimTemplates") or ()))

    def __bool__(self) -> bool:
        return bool(self.names or self.templates)

    def __contains__(self, claim: str) -> bool:
        return claim in self.names or any(is_replica_claim(claim, prefix) for prefix in self.templates)

    def includes(self, claim: str) -> bool:
        return claim in self or not self

    def is_covered_by(self, claims: Collection[str]) -> bool:
        has_templates = all(any(is_replica_claim(claim, prefix) for claim in claims) for prefix in self.templates)
        return has_templates and set(self.names) <= set(claims)


class Files(msgspec.Struct, frozen=True, omit_defaults=True):
    """What tells whether a volume still has the same files. Times are seconds on the node's clock."""

    count: int = 0
    bytes: int = 0
    oldest: int = 0
    newest: int = 0
    root: int = 0
    """The inode of the volume's directory, or 0 if the file system may number it differently after a mount."""
    sizes: tuple[tuple[int, int], ...] = ()
    """The inode and the size of each file, unless there are MANY_FILES."""


class Contents(msgspec.Struct, frozen=True, omit_defaults=True):
    claim: str
    id: str
    ancestors: tuple[tuple[str, int], ...] = ()
    """The parent, its parent and so on, each with the sequence number of the backup that was restored, or WHOLE."""
    files: Files | None = None
    read: tuple[int, int] | None = None
    """In a backup: a file that was modified between these times may have changed since without a new timestamp."""

    def has(self, identity: str, sequence: int) -> bool:
        """Return whether these contents began with, or are, all that the backup `sequence` has of `identity`."""
        return self.id == identity or any(name == identity and copied >= sequence for name, copied in self.ancestors)


_Identity = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9._-]{0,64}\Z")]


class _Mark(msgspec.Struct, omit_defaults=True):
    """Any user who may change the claim can write it, and its values reach the tags of backups."""

    holder: str
    id: _Identity
    ancestors: Annotated[tuple[tuple[_Identity, int], ...], msgspec.Meta(max_length=_ANCESTORS)] = ()
    files: Files | None = None


def _holder(claim: Object) -> str:
    return hashlib.sha256(f"{claim['metadata']['uid']}/{claim['spec'].get('volumeName')}".encode()).hexdigest()[:16]


def contents_of(claim: Object) -> Contents:
    """The result is meaningful only for a claim that has a volume."""
    try:
        mark = msgspec.json.decode(annotations_of(claim).get(CONTENTS, ""), type=_Mark)
    except msgspec.DecodeError:
        mark = None
    if mark is None or not mark.id or mark.holder != _holder(claim):
        return Contents(name_of(claim), _holder(claim))
    return Contents(name_of(claim), mark.id, mark.ancestors, mark.files)


def copy_of(parent: Contents, sequence: int = WHOLE, files: Files | None = None) -> Contents:
    """Return the new contents that a restore or a move has written."""
    ancestors = ((parent.id, sequence), *parent.ancestors)[:_ANCESTORS]
    return Contents(parent.claim, secrets.token_hex(8), ancestors, files)


def unrelated_to(previous: Contents) -> Contents:
    return Contents(previous.claim, secrets.token_hex(8))


def is_renewed(claim: Object) -> bool:
    """Return whether a claim got a new identity because its volume was emptied."""
    contents = contents_of(claim)
    return not contents.ancestors and contents.id != _holder(claim)


def contents_patch(claim: Object, contents: Contents) -> Object:
    """Return the merge patch that says that a claim with a volume has these contents."""
    mark = msgspec.json.encode(_Mark(_holder(claim), contents.id, contents.ancestors, contents.files)).decode()
    return {"metadata": {"uid": claim["metadata"]["uid"], "annotations": {CONTENTS: mark, LOST: None}}}


def lost_patch(claim: Object, why: str) -> Object:
    """Return the merge patch that says that a claim's files are gone."""
    uid = claim["metadata"]["uid"]
    return {"metadata": {"uid": uid, "annotations": {LOST: f"{uid}: {why}"}}}


def inherited_patch(claim: Object, old: Object) -> Object:
    """Return the merge patch that says of a claim's files what `old`, which had the same volume, says of them."""
    patch = contents_patch(claim, contents_of(old))
    if is_marked_lost(old):
        why = annotations_of(old)[LOST].partition(":")[2].strip()
        patch["metadata"]["annotations"] |= lost_patch(claim, why)["metadata"]["annotations"]
    return patch


def lacks_marks_of(claim: Object, old: Object) -> bool:
    """Return whether a claim got the volume of `old` from a release that was interrupted before it wrote the marks."""
    identity = contents_of(claim).id
    if identity == contents_of(old).id:
        return is_marked_lost(old) and not is_marked_lost(claim)
    return identity == _holder(claim)


def is_marked_lost(claim: Object) -> bool:
    return bool(annotations_of(claim).get(LOST, "").partition(":")[0] == claim["metadata"]["uid"])


def is_lost(claim: Object) -> bool:
    return is_marked_lost(claim) or (claim.get("status") or {}).get("phase") == "Lost"


def is_retained(claim: Object) -> bool:
    """Return whether a claim is only kept for its old data, and belongs to no application."""
    return labels_of(claim).get(RETAINED) == "true"


def was_emptied(claim: Object, before: Files, now: Files) -> bool:
    """
    Return whether a volume has lost its files, even if the application has created new ones since.

    No marker file is written to a volume, so this is an inference. A wrong answer deletes nothing.
    """
    if annotations_of(claim).get(MAY_BE_EMPTIED) == "true" or not before.count:
        return False
    if not now.count or (before.root and now.root and before.root != now.root):
        return True
    if before.count >= MANY_FILES:
        return now.oldest > before.newest
    if now.count >= MANY_FILES or before.bytes < _SMALL_BYTES or 2 * now.bytes >= before.bytes:
        return False
    # A database that has truncated its log still has its main file.
    sizes = dict(now.sizes)
    if survival_of(claim) is not None:  # the files of a replica have other inodes
        sizes = {inode: max(sizes.values(), default=0) for inode, _ in before.sizes}
    return not any(size and 2 * sizes.get(inode, 0) >= size for inode, size in before.sizes)
