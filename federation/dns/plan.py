"""
Computes the changes to a zone from the desired and observed records, skipping names with other owners. Pure.

No name is removed while the sources are not synced, or if more than half of the names would be removed together.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from federation.dns.edits import is_within
from federation.dns.ownership import Owner, foreign_owner_message, next_generation
from federation.dns.recordsets import Group, canonical_value
from federation.dns.routes import display_name

BRAKE_ABOVE = 20
"""Up to this many removals are always allowed, regardless of their share of the zone."""


@dataclass(frozen=True, slots=True)
class Desired:
    group: Group
    obj: str
    """namespace/name of the Service."""


@dataclass(frozen=True, slots=True)
class Observed:
    group: Group
    owner: Owner | None
    """None for a non-empty group means that the records are not managed by a federation."""


@dataclass(frozen=True, slots=True)
class Change:
    name: str
    after: Group
    """Empty if the name is removed."""
    obj: str
    before: Observed | None = None
    """None if the name is new."""


@dataclass(frozen=True, slots=True)
class Plan:
    changes: tuple[Change, ...]
    refused: Mapping[str, str]
    """The reason for each name that cannot be changed."""
    held: tuple[str, ...] = ()
    """Names whose removal is blocked."""
    why_held: str = ""


def plan_changes(
    desired: Mapping[str, Desired],
    observed: Mapping[str, Observed],
    federation: str,
    *,
    synced: bool,
    confirmed: bool = False,
) -> Plan:
    """
    Plan the changes to a zone.

    Args:
        desired: the desired records by name.
        observed: the zone's current records for every known name.
        federation: the federation's UID.
        synced: whether all inputs to `desired` are known. If not, nothing is removed.
        confirmed: an operator has approved a mass removal.
    """
    changes: list[Change] = []
    removals: list[Change] = []
    refused: dict[str, str] = {}
    owned = 0
    for name in sorted({*desired, *observed}):
        existing, wanted = observed.get(name), desired.get(name)
        if existing is not None and existing.owner is not None and existing.owner.federation == federation:
            owned += 1
            if wanted is None or not wanted.group:
                removals.append(Change(name, {}, existing.owner.obj, existing))
            elif existing.owner.obj != wanted.obj:
                holder, other = display_name(existing.owner.obj), display_name(wanted.obj)
                refused[name] = f"the name {name} belongs to {holder}; give {other} another host"
            elif content(existing.group) != content(wanted.group):
                changes.append(Change(name, wanted.group, wanted.obj, existing))
        elif wanted is None or not wanted.group:
            continue
        elif existing is not None and (existing.group or existing.owner):
            refused[name] = foreign_owner_message(name, existing.owner)
        else:
            changes.append(Change(name, wanted.group, wanted.obj))
    held = _deletion_guard_reason(len(removals), owned, synced=synced, confirmed=confirmed)
    if held:
        return Plan(tuple(changes), refused, tuple(change.name for change in removals), held)
    # Removals come first, because a new host may replace the name in a CNAME chain.
    return Plan((*removals, *changes), refused)


def _deletion_guard_reason(removals: int, owned: int, *, synced: bool, confirmed: bool) -> str:
    if not removals:
        return ""
    if not synced:
        return f"{removals} name removals are postponed until the list of Services is complete"
    if removals > BRAKE_ABOVE and removals * 2 > owned and not confirmed:
        return f"{removals} of {owned} names would be removed together: confirm it, or restore the Services"
    return ""


def next_owner(change: Change, zone: str, federation: str, epoch: int | None) -> Owner | str:
    """Return the owner record to write with a change, or the reason why this leader must not make it."""
    if not is_within(change.name, zone):
        return f"{change.name} is not a name inside the zone {zone}"
    before = change.before.owner if change.before else None
    generation = next_generation(epoch, before.generation if before else None)
    if generation is None:
        return f"{change.name} was changed by a later leader; this one must not write any more"
    if before is not None and before.federation != federation:
        return f"{change.name} belongs to federation {before.federation}"
    return Owner(federation, generation, change.obj)


def content(group: Group) -> dict[str, object]:
    """Return the comparable content of a group by type, ignoring the order of values."""
    return {
        rtype: (
            record.ttl,
            frozenset(target._replace(value=canonical_value(rtype, target.value)) for target in record.targets),
            tuple(sorted(record.standby)),
            record.check,
        )
        for rtype, record in group.items()
    }
