"""What a warm standby records about its last complete copy, and how that relates to backups and claims. Pure."""

import datetime as dt
import hashlib
import lzma
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Literal

import msgspec

from cluster import stored_formats
from cluster.data.applications.contents import Contents, Files, Time, contents_of, copy_of
from cluster.data.applications.scheduling.expected_pods import MAX_PODS
from cluster.data.backups.validation import fault_in_summary
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, EXCLUDE, GROUP, STANDBY, kind_of, title_of
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_micro_time

FORMER_COPY = f"{GROUP}/former-copy"
"""Annotation of a standby's claim that the record is about to leave out: the record of its copy."""
_NAME_LENGTH = 220
_COPY_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,99}")
_MAX_SERIES, _MAX_SERIES_BYTES = 64, 32 * 2**20
_MAX_SAVED_BYTES = 768 * 1024
"""The record is a Secret, and shares its size with the recovery points."""
_RUNNING_BACKUPS = 2
"""So many backups can have begun before a copy without being known to its writer."""


class EarlierCopy(msgspec.Struct, frozen=True):
    name: str
    sequence: int


class Suspicion(msgspec.Struct, frozen=True):
    """A claim that looks emptied. It is copied like any other, until a backup has judged it."""

    point: str
    """The name of the recovery point from just before."""
    files: Files
    """Those that the claim had then."""
    since: Time
    """When it first looked emptied, on the source's clock."""


class _Metadata(msgspec.Struct):
    name: str
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class _Manifest(msgspec.Struct, rename="camel"):
    api_version: Literal["v1"]
    kind: str
    metadata: _Metadata
    spec: Object = {}
    data: dict[str, str] = {}


class _Saved(msgspec.Struct, rename="camel"):
    api_version: str
    kind: str
    metadata: _Metadata


class _Volume(msgspec.Struct):
    name: str
    claim: dict[Literal["claimName"], str] = msgspec.field(default_factory=dict, name="persistentVolumeClaim")


class _PodSpec(msgspec.Struct, rename="camel"):
    volumes: list[_Volume] = []
    tolerations: list[dict[str, str | int]] = []
    affinity: dict[str, Object] = {}


class _Pod(msgspec.Struct):
    metadata: _Metadata
    spec: _PodSpec


class StandbyCopy(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    """That of the instant copy, which each of the standby's claims has, except for those in `earlier`."""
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
    objects: tuple[Object, ...] = ()
    """The other objects that belong to the data."""
    pods: tuple[Object, ...] = ()
    """What decides where the application's Pods can run."""
    earlier: dict[str, Time] = {}
    """For each claim that could not be copied: the time of the earlier copy that stands for it."""
    earlier_copies: dict[str, EarlierCopy] = {}
    renamed: tuple[str, ...] = ()
    """The claims whose copy is in the claim with the second name."""
    until: Time | None = None
    """On the federation's clock. The copy has nothing that was written later. Hanse 0.3.0 does not record it."""
    backup: str = ""
    """The name of the backup `sequence`."""
    sent_bytes: int = 0
    """What this update and all earlier ones have sent."""
    origin_time: Time | None = None
    """When the origin began, on the source's clock. Set only while `backup` is of an earlier origin."""
    suspected: dict[str, Suspicion] = {}
    rewound_to: str = ""
    """If a claim has continued from its replica, and its former node has not returned: the time of that replica."""

    def encode(self) -> bytes:
        content = msgspec.to_builtins(self, enc_hook=format_micro_time)  # for the datetime class of virtual time
        return msgspec.json.encode(stored_formats.with_version_header(stored_formats.STANDBY_COPY, content))

    @property
    def saved(self) -> list[Object]:
        """The objects that belong to the data."""
        return [*self.secrets, *self.objects]

    def with_saved(self, saved: Sequence[Object]) -> "StandbyCopy":
        """Return the copy with these objects. Raises BackupError if the record could not hold them."""
        if (size := len(msgspec.json.encode(saved))) > _MAX_SAVED_BYTES:
            largest = title_of(max(saved, key=lambda obj: len(msgspec.json.encode(obj))))
            limit = f"a copy holds {_MAX_SAVED_BYTES // 1024} KiB"
            why = f"the objects that belong to the data have {size // 1024} KiB, and {limit}"
            raise BackupError(
                why, f"Label those that the standby can do without {EXCLUDE}=true. {largest} is the largest."
            )
        secrets = tuple(obj for obj in saved if kind_of(obj) == "Secret")
        return msgspec.structs.replace(self, secrets=secrets, objects=tuple(obj for obj in saved if obj not in secrets))

    def copy_of(self, claim: str) -> str:
        """Return the name of the instant copy that has a claim's files."""
        return self.earlier_copies[claim].name if claim in self.earlier else self.name

    def sequence_of(self, claim: str) -> int:
        return self.earlier_copies[claim].sequence if claim in self.earlier else self.sequence

    def time_of(self, claim: str) -> dt.datetime:
        return self.earlier.get(claim, self.time)

    def part(self, claim: str) -> "StandbyCopy":
        """Return the copy of one claim."""
        return msgspec.structs.replace(self.only([claim]), pods=())

    def only(self, claims: Collection[str]) -> "StandbyCopy":
        """Return the copy of some claims, without the saved objects."""
        fields = ("claims", "contents", "volumes", "earlier", "earlier_copies", "suspected")
        own = {field: {key: value for key, value in getattr(self, field).items() if key in claims} for field in fields}
        renamed = tuple(claim for claim in self.renamed if claim in claims)
        return msgspec.structs.replace(self, **own, renamed=renamed, secrets=(), objects=())

    def with_earlier(self, part: "StandbyCopy") -> "StandbyCopy":
        """Return the copy with a claim of an earlier one."""
        (claim,) = part.claims
        return msgspec.structs.replace(
            self,
            claims=self.claims | part.claims,
            contents=self.contents | part.contents,
            volumes=self.volumes | part.volumes,
            earlier=self.earlier | {claim: part.time_of(claim)},
            earlier_copies=self.earlier_copies | {claim: EarlierCopy(part.copy_of(claim), part.sequence_of(claim))},
            renamed=(*self.renamed, *part.renamed),
            suspected=self.suspected | part.suspected,
        )

    def before_suspicion(self, part: "StandbyCopy") -> "StandbyCopy":
        """Return the copy in which a claim that looked emptied has the files of a recovery point in the same volume."""
        suspected = {claim: each for claim, each in self.suspected.items() if claim not in part.claims}
        return msgspec.structs.replace(self.with_earlier(part), renamed=self.renamed, suspected=suspected)

    def contents_from(self, claim: str, sequence: int) -> Contents:
        """Return the contents of a claim that is made from the copy. Its first backup inherits a suspicion."""
        suspicion = self.suspected.get(claim)
        files = msgspec.structs.replace(suspicion.files, root=0) if suspicion else None
        return copy_of(self.contents[claim], sequence, files)

    def is_newer_than(self, sequence: int, time: dt.datetime) -> bool:
        """Compare with a good backup of the same history. Clocks decide only about one that ran during the copy."""
        is_near = sequence <= self.sequence + _RUNNING_BACKUPS or self.may_be_first_backup(time)
        return sequence <= self.sequence or (is_near and self.backup_time <= time <= self.source_time)

    def may_be_first_backup(self, time: dt.datetime) -> bool:
        """
        Return whether a backup from this time may be the origin's first, which the copy's writer did not know.

        Its number cannot tell: after a restore of backup 3 of 50, the copy continues 3, and the next backup is 51.
        """
        return self.origin_time is not None and self.origin_time <= time

    def is_contained_in(self, claims: Mapping[str, Object]) -> bool:
        """Return whether an application's current claims have all writes of the copy."""
        return all(
            contents_of(claims[name]).has(contents.id, self.sequence_of(name) + 1)
            for name, contents in self.contents.items()
            if name in claims
        )

    def unmerged_part(self, claims: Mapping[str, Object], broken: Collection[str] = ()) -> "StandbyCopy":
        """Return the part to retain. Claims that are older than the others or `broken` do not take those along."""
        doubtful = {*self.earlier, *broken}
        return self.only(doubtful) if self.only(self.claims.keys() - doubtful).is_contained_in(claims) else self


def decode_copy(content: bytes, location: str) -> StandbyCopy:
    """A user who may write the namespace's Secrets can write the record, so it is not trusted. Raises BackupError."""
    try:
        fields = stored_formats.migrate_to_current(stored_formats.STANDBY_COPY, msgspec.json.decode(content), location)
        copy = msgspec.convert(fields, StandbyCopy)
        msgspec.convert(copy.pods, list[_Pod])
        msgspec.convert(copy.objects, list[_Saved])
        if problem := next(_problems(copy), ""):
            raise BackupError(f"cannot read {location}: {problem}")
    except (stored_formats.NewerFormatError, msgspec.DecodeError, TypeError) as error:
        raise BackupError(f"cannot read {location}: {error}") from error
    return copy


def encode_series(points: Sequence[StandbyCopy]) -> bytes:
    """The records differ little, so they compress well."""
    return lzma.compress(b"\n".join(point.encode() for point in points), preset=1)


def decode_series(content: bytes, location: str) -> list[StandbyCopy]:
    """Raises BackupError."""
    try:
        text = lzma.LZMADecompressor(memlimit=_MAX_SERIES_BYTES).decompress(content, _MAX_SERIES_BYTES)
    except lzma.LZMAError as error:
        raise BackupError(f"cannot read the recovery points in {location}: {error}") from error
    return [decode_copy(line, f"a recovery point in {location}") for line in text.splitlines()[-_MAX_SERIES:]]


def _problems(copy: StandbyCopy) -> Iterator[str]:
    names, suspected_since = copy.claims.keys(), [each.since for each in copy.suspected.values()]
    if not names == copy.contents.keys() == copy.volumes.keys() or len(set(copy.volumes.values())) < len(names):
        yield "each claim needs its contents and a volume of its own"
    if copy.earlier.keys() != copy.earlier_copies.keys() or not names >= {
        *copy.earlier,
        *copy.renamed,
        *copy.suspected,
    }:
        yield "it has details of an unknown claim"
    if fault := fault_in_summary(
        names=filter(None, [copy.backup]),
        origins=[copy.origin],
        times=filter(None, (copy.time, copy.until, copy.backup_time, copy.origin_time, *suspected_since)),
        numbers=[copy.sent_bytes],
    ):
        yield fault
    if len(copy.pods) > MAX_PODS:
        yield f"it has more than {MAX_PODS} Pods"
    points = (EarlierCopy(each.point, 0) for each in copy.suspected.values())
    for entry in (EarlierCopy(copy.name, copy.sequence), *copy.earlier_copies.values(), *points):
        if not _COPY_NAME.fullmatch(entry.name) or entry.sequence < 0:
            yield "the name or the sequence number of a copy is invalid"
    for name, claim in copy.claims.items():
        is_named = _name_of(claim, CLAIMS.kind) == copy.contents[name].claim == name
        if not is_named or dns_subdomain(name) or dns_subdomain(copy.volumes[name]) or not claim.get("spec"):
            yield "a claim or its volume is invalid"
    if any(dns_subdomain(_name_of(secret, "Secret")) for secret in copy.secrets):
        yield "a Secret is invalid"


def _name_of(obj: Object, kind: str) -> str:
    """Return "" for an object of another kind."""
    manifest = msgspec.convert(obj, _Manifest)
    return manifest.metadata.name if manifest.kind == kind else ""


def standby_name(name: str) -> str:
    """Return the name of the standby's claim for a claim, or of its record for a BackupSchedule."""
    if len(name) > _NAME_LENGTH:
        name = f"{name[:_NAME_LENGTH].rstrip('.')}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"
    return f"{name}-standby"


def standby_names(claim: str) -> tuple[str, str]:
    """A new claim takes the other name, so that the copy in the old one stays until the new one is complete."""
    return standby_name(claim), f"{standby_name(claim)}-2"


def standby_metadata(name: str, namespace: str, schedule: str) -> Object:
    """No workload and no backup finds an object with this metadata."""
    marks = {"labels": {STANDBY: "true", EXCLUDE: "true"}, "annotations": {STANDBY: schedule}}
    return {"name": name, "namespace": namespace, **marks}
