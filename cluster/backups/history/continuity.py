"""What a new backup records about its claims, and whether they continue the last good backup. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import StrEnum

import msgspec

from cluster.backups.history.contents import (
    UNKNOWN,
    WHOLE,
    Contents,
    Files,
    contents_of,
    is_lost,
    is_renewed,
    unrelated_to,
    was_emptied,
)
from cluster.backups.history.lines import Backup
from cluster.backups.kinds import CONTENTS, RESTORED, RESTORING
from cluster.machinery.objects import Object, annotations_of


class Break(StrEnum):
    """Why a claim does not continue its last good backup. The values are reasons of the condition Continuous."""

    LOST = "ClaimLost"
    MISSING = "ClaimMissing"
    REPLACED = "ClaimReplaced"
    EMPTIED = "ClaimEmptied"


_WORDS = {
    Break.LOST: "has lost its files",
    Break.MISSING: "is missing or has no volume",
    Break.REPLACED: "is not the one that was backed up",
    Break.EMPTIED: "no longer has the files that it had",
}


def describe_breaks(breaks: Mapping[str, Break]) -> str:
    return ", ".join(f"claim {claim} {_WORDS[why]}" for claim, why in sorted(breaks.items()))


def last_with(backups: Sequence[Backup], contents: Contents) -> Backup | None:
    return next((entry for entry in reversed(backups) if entry.contents_of(contents.claim).id == contents.id), None)


def observed(claim: Object, files: Files, backups: Sequence[Backup], parent: Backup | None) -> Contents:
    """Return the contents of a claim that has these files. Their identity is new if the volume was emptied."""
    contents = contents_of(claim)
    if earlier := last_with(backups, contents):
        contents = earlier.contents_of(contents.claim)
    before = contents.files
    if parent is not None and contents.claim in parent.claims:
        previous = parent.contents_of(contents.claim)
        if before is None and not files.count and contents.has(previous.id, 0):
            before = previous.files
        if not parent.sequence and contents.id == previous.id and (UNKNOWN, WHOLE) not in contents.ancestors:
            contents = msgspec.structs.replace(contents, ancestors=(*contents.ancestors, (UNKNOWN, WHOLE)))
    if before is not None and was_emptied(claim, before, files):
        contents = unrelated_to(contents)
    return msgspec.structs.replace(contents, files=files)


def breaks_with(
    parent: Backup,
    claims: Mapping[str, Object],
    contents: Iterable[Contents],
    needed: Collection[str],
    backups: Sequence[Backup],
) -> dict[str, Break]:
    """Compare the contents of a new backup with the last good one. `needed` are the claims that it must not lack."""
    current = {entry.claim: entry for entry in contents}
    known = {entry.id for backup in backups for entry in backup.contents}
    breaks = {}
    for name in parent.claims:
        if name not in current:
            if name in needed or not current:
                breaks[name] = Break.MISSING
        elif current[name].id != contents_of(claims[name]).id:
            breaks[name] = Break.EMPTIED
        elif not _continues(current[name], parent, known) and not _was_restored(claims[name], parent):
            breaks[name] = _change_of(claims[name])
    return breaks


def _continues(contents: Contents, parent: Backup, known: Collection[str]) -> bool:
    """Return whether contents are the previous ones, a copy of them, or what someone has restored since."""
    identity, previous = contents.id, parent.contents_of(contents.claim)
    if contents.has(previous.id, parent.sequence):
        return True
    for ancestor, sequence in contents.ancestors:
        if identity in known:
            break
        if sequence != WHOLE:
            return True
        identity = ancestor
    return False


def _was_restored(claim: Object, backup: Backup) -> bool:
    """Hanse 0.2.0 and earlier mark a restored claim only with the backup's name."""
    annotations = annotations_of(claim)
    return CONTENTS not in annotations and annotations.get(RESTORED, "").rpartition("/")[2] == backup.name


def _change_of(claim: Object) -> Break:
    return Break.EMPTIED if is_renewed(claim) else Break.REPLACED


def visible_breaks(status: Object, claims: Mapping[str, Object]) -> dict[str, Break] | None:
    """Compare claims with a BackupSchedule's status, without the repository. None if only a backup can tell."""
    good, rejected = (status.get(field) or {} for field in ("lastBackup", "unrelatedBackup"))
    breaks, is_certain = {}, bool(good.get("contents"))
    for name in good.get("claims") or ():
        claim, identity = claims.get(name), (good.get("contents") or {}).get(name)
        if claim is None or RESTORING in annotations_of(claim):
            is_certain = False
        elif is_lost(claim):
            breaks[name] = Break.LOST
        elif not claim["spec"].get("volumeName"):
            breaks[name] = Break.MISSING
        elif identity not in (None, (contents := contents_of(claim)).id) and (
            not contents.ancestors or contents.id == (rejected.get("contents") or {}).get(name)
        ):
            breaks[name] = _change_of(claim)
    return breaks if breaks or is_certain else None
