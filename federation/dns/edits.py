"""The edits that turn one list of plain record sets into another. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from federation.dns.ownership import PREFIX
from federation.dns.recordsets import RecordSet, Target, canonical_value


class Edit(NamedTuple):
    name: str
    type: str
    before: RecordSet | None
    after: RecordSet | None


def plain_record(name: str, rtype: str, ttl: int, texts: Iterable[str]) -> RecordSet:
    """Return a record set in the one spelling that compares equal, however a provider wrote it."""
    values = sorted({canonical_value(rtype, text) for text in texts})
    return RecordSet(name.rstrip(".").lower(), rtype, ttl, tuple(map(Target, values)))


def values_of(record: RecordSet | None) -> list[str]:
    return [target.value for target in record.targets] if record else []


def edits_between(before: Iterable[RecordSet], after: Iterable[RecordSet]) -> list[Edit]:
    """Deletions come last, so that a name is never empty, unless a CNAME is involved: it cannot share its name."""
    old, new = (
        {(record.name, record.type): plain_record(*record[:3], values_of(record)) for record in records}
        for records in (before, after)
    )
    edits = [Edit(*key, old.get(key), new.get(key)) for key in new | old if old.get(key) != new.get(key)]
    aliases = {edit.name for edit in edits if edit.type == "CNAME"}
    return sorted(edits, key=lambda edit: 1 if edit.after else 0 if edit.name in aliases else 2)


def in_steps(edits: Sequence[Edit]) -> list[list[Edit]]:
    """
    Group edits that may take effect in any order, for an API without transactions.

    A name is never empty unless a CNAME is involved, and never without its owner record.
    """
    aliases = {edit.name for edit in edits if edit.type == "CNAME"}

    def step_of(edit: Edit) -> int:
        if edit.name.startswith(PREFIX):
            return 0 if edit.before is None else 1 if edit.after else 3
        return 1 if edit.after else 0 if edit.name in aliases else 2

    return [step for number in range(4) if (step := [edit for edit in edits if step_of(edit) == number])]


def is_within(name: str, zone: str) -> bool:
    return f".{name}".endswith(f".{zone}")


def enclosing_zones(name: str) -> list[str]:
    """Return `a.example.com` and `example.com` for the former."""
    labels = name.split(".")
    return [".".join(labels[start:]) for start in range(len(labels) - 1)]
