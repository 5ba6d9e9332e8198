"""What a warm standby records about its last complete copy, and how that relates to backups and claims. Pure."""

import datetime as dt
import hashlib
from collections.abc import Mapping

import msgspec

from cluster import stored_formats
from cluster.backups.errors import BackupError
from cluster.backups.history.contents import Contents, contents_of
from cluster.backups.history.lines import Time
from cluster.backups.kinds import EXCLUDE, GROUP
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_micro_time

STANDBY = f"{GROUP}/standby"
"""Label, set to "true", and annotation with the BackupSchedule's name, of a standby's claims and of its record."""
_NAME_LENGTH = 220
_RUNNING_BACKUPS = 2
"""So many backups can have begun before a copy without being known to its writer."""


class StandbyCopy(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    """That of the instant copy, which each of the standby's claims has."""
    origin: str
    time: Time
    """On the federation's clock. The copy has all that was written before."""
    source_time: Time
    """The same on the clock of the cluster that it was taken in."""
    sequence: int
    """That of the last good backup that was known to be older."""
    backup_time: Time
    """The time of that backup."""
    claims: dict[str, Object]
    """The manifests of the application's claims."""
    contents: dict[str, Contents]
    volumes: dict[str, str]
    """The standby's volume for each claim."""
    secrets: tuple[Object, ...] = ()

    def encode(self) -> bytes:
        content = msgspec.to_builtins(self, enc_hook=format_micro_time)  # for the datetime class of virtual time
        return msgspec.json.encode(stored_formats.with_version_header(stored_formats.STANDBY_COPY, content))

    def is_newer_than(self, sequence: int, time: dt.datetime) -> bool:
        """Compare with a good backup of the same history. Clocks decide only about one that ran during the copy."""
        was_running = sequence <= self.sequence + _RUNNING_BACKUPS and self.backup_time <= time <= self.source_time
        return sequence <= self.sequence or was_running

    def is_contained_in(self, claims: Mapping[str, Object]) -> bool:
        """Return whether an application's current claims have all writes of the copy."""
        return all(
            contents_of(claims[name]).has(contents.id, self.sequence + 1)
            for name, contents in self.contents.items()
            if name in claims
        )


def decode_copy(content: bytes, location: str) -> StandbyCopy:
    """Raises BackupError."""
    try:
        fields = stored_formats.migrate_to_current(stored_formats.STANDBY_COPY, msgspec.json.decode(content), location)
        return msgspec.convert(fields, StandbyCopy)
    except (stored_formats.NewerFormatError, msgspec.DecodeError, TypeError) as error:
        raise BackupError(f"cannot read {location}: {error}") from error


def standby_name(name: str) -> str:
    """Return the name of the standby's claim for a claim, or of its record for a BackupSchedule."""
    if len(name) > _NAME_LENGTH:
        name = f"{name[:_NAME_LENGTH].rstrip('.')}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"
    return f"{name}-standby"


def standby_metadata(name: str, namespace: str, schedule: str) -> Object:
    """No workload and no backup finds an object with this metadata."""
    marks = {"labels": {STANDBY: "true", EXCLUDE: "true"}, "annotations": {STANDBY: schedule}}
    return {"name": standby_name(name), "namespace": namespace, **marks}
