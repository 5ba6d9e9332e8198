"""Which backup a restore uses. Pure."""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import msgspec

from cluster.data.applications.contents import ClaimSet
from cluster.data.backups.history.inconsistency import how_to_name, why_inconsistent
from cluster.data.backups.history.lines import Backup, heads, restorable
from cluster.data.errors import BackupError, Reason
from cluster.machinery.timestamps import format_time

_SHOWN = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    backup: str = ""
    """By default the last good one that matches the following fields."""
    schedule: str = ""
    origin: str = ""
    before: dt.datetime | None = None
    """The latest time at which the backup may have begun."""
    at: dt.datetime | None = None
    """The backup has no data that was written after this time."""
    claims: ClaimSet = field(default_factory=ClaimSet)
    only_files: bool = False
    without_claims: bool = False
    """With `only_files`, a backup without claims will do. Otherwise it may be the first one of a new application."""
    min_sequence: int = 0
    skipped: Sequence[str] = ()
    accepts_inconsistent: bool = False
    """Whether the newest backup is wanted even if it is inconsistent. A named one always is."""

    def is_consistent(self, backup: Backup) -> bool:
        """Return whether the files of the chosen claims are."""
        return not (backup.hook_failed or any(map(self.claims.includes, backup.changed)))

    def matches(self, backup: Backup) -> bool:
        return (
            (backup.name == self.backup if self.backup else backup.is_in_line)
            and bool(self.backup or self.accepts_inconsistent or self.is_consistent(backup))
            and backup.name not in self.skipped
            and self.schedule in ("", backup.schedule)
            and self.origin in ("", backup.origin)
            and (self.before is None or backup.time <= self.before)
            and (self.at is None or max(backup.time, backup.until or backup.time) <= self.at)
            and bool(backup.claims or self.without_claims or not self.only_files)
            and self.claims.is_covered_by(backup.claims)
        )


def choose(backups: Sequence[Backup], choice: Choice, own_origin: str = "") -> Backup:
    """
    Return one of the backups, which are in order. Raises BackupError if there is none, or a person has to choose.

    If the schedule of the namespace with the UID `own_origin` has a good backup, other clusters' copies do not count.
    """
    try:
        return _choose(backups, choice, own_origin)
    except BackupError as error:
        if error.reason is not Reason.NO_BACKUP or not (newest := newest_inconsistent(backups, choice, own_origin)):
            raise
        why = f"there is no good backup, and in the newest one, {newest.name}, {why_inconsistent(newest)}"
        advice = f"A database may not start from it. To use it nevertheless, {how_to_name(newest)}."
        raise BackupError(why, advice, Reason.NO_BACKUP) from error


def newest_inconsistent(backups: Sequence[Backup], choice: Choice, own_origin: str = "") -> Backup | None:
    """Return the backup that the choice passes over only because it is inconsistent."""
    lenient = replace(choice, accepts_inconsistent=True)
    newest: Backup | None
    try:
        newest = _choose(backups, lenient, own_origin)
    except BackupError as error:
        newest = next(filter(lenient.matches, reversed(backups))) if error.reason is Reason.AMBIGUOUS else None
    return newest if newest and not choice.matches(newest) else None


def _choose(backups: Sequence[Backup], choice: Choice, own_origin: str) -> Backup:
    matching = [entry for entry in backups if choice.matches(entry)]
    if choice.at and not choice.backup:
        matching = _latest_at(backups, choice, own_origin)
    elif not (choice.backup or choice.origin or choice.before):
        generations = {
            entry.schedule: entry.generation for entry in sorted(backups, key=_generation) if entry.is_in_line
        }
        matching = [
            entry for entry in matching if entry.generation == generations[entry.schedule] or not entry.sequence
        ]
        matching = _without_copies(matching, own_origin)
    if not matching:
        raise BackupError(f"there is no matching backup {choice.backup}".strip(), reason=Reason.NO_BACKUP)
    views = [_files_of(entry, choice.claims) if choice.only_files else entry for entry in matching]
    last = {_series(entry): entry for entry in views}
    found = heads(last.values(), views)
    own = [entry for entry in found if entry.origin == own_origin]
    found = [entry for entry in found if entry in own or not any(_began_with(copy, entry) for copy in own)]
    *others, chosen = (matching[views.index(entry)] for entry in found)
    if others:
        listed = "; ".join(map(describe, (chosen, *reversed(others))[:_SHOWN]))
        why = f"several backups could be the current one: {listed}"
        raise BackupError(why, "Name the backup to restore.", Reason.AMBIGUOUS)
    if chosen.sequence < choice.min_sequence:
        why = (
            f"the last good backup, {chosen.name}, has the number {chosen.sequence}, not {choice.min_sequence} or more"
        )
        raise BackupError(why, reason=Reason.OUTDATED)
    return chosen


def _without_copies(backups: list[Backup], own_origin: str) -> list[Backup]:
    if any(entry.schedule and entry.origin == own_origin for entry in backups):
        return [entry for entry in backups if entry.origin == own_origin or entry.generation]
    return backups


def _latest_at(backups: Sequence[Backup], choice: Choice, own_origin: str) -> list[Backup]:
    """Return the matching backups, of each schedule only the one that ends last. Raises BackupError."""
    usable = backups if choice.origin else restorable(backups)
    if not (matching := _without_copies(list(filter(choice.matches, usable)), own_origin)):
        later = filter(replace(choice, at=None).matches, usable)
        if choice.at and (first := min(later, key=_end, default=None)):
            why = f"no backup is as old as {format_time(choice.at)}"
            advice = f"The oldest one is {first.name}, which has the data of {format_time(first.end)}."
            raise BackupError(why, advice, Reason.NO_BACKUP)
    last = {entry.schedule: entry for entry in sorted(matching, key=_end)}
    return [entry for entry in matching if not entry.schedule or entry is last[entry.schedule]]


def _end(backup: Backup) -> dt.datetime:
    return backup.end


def _began_with(copy: Backup, original: Backup) -> bool:
    """Return whether a whole namespace was restored from a backup, and backed up since."""
    has_all = all(original.is_in(copy.contents_of(entry.claim)) for entry in original.contents)
    return has_all and bool(original.contents) and not copy.selection and copy.sequence > original.sequence


def _generation(backup: Backup) -> int:
    return backup.generation


def _series(backup: Backup) -> tuple[object, ...]:
    if backup.schedule:
        return backup.origin, backup.schedule
    return backup.origin, backup.selection, backup.claims, tuple(entry.id for entry in backup.contents)


def _files_of(backup: Backup, wanted: ClaimSet) -> Backup:
    claims = tuple(filter(wanted.includes, backup.claims))
    contents = tuple(entry for entry in backup.contents if entry.claim in claims)
    return msgspec.structs.replace(backup, claims=claims, contents=contents, selection="")


def describe(backup: Backup) -> str:
    claims = f"claims {', '.join(backup.claims)}" if backup.claims else "no claims"
    return f"{backup.name} (origin {backup.origin}, {claims})"
