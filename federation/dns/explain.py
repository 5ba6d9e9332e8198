"""Describes a DNS plan for users: each change with its old value, new value and reason. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from federation.dns.plan import Change, Plan
from federation.dns.recordsets import Group, RecordSet, Target
from federation.dns.routes import display_name

CREATE, CHANGE, REMOVE, REFUSED, HELD = "create", "change", "remove", "refused", "held"


@dataclass(frozen=True, slots=True)
class Step:
    name: str
    action: str
    """CREATE, CHANGE or REMOVE; or REFUSED or HELD, which change nothing."""
    of: str
    """namespace/name of the Service."""
    before: tuple[str, ...]
    """One string per value, such as `A 5 192.0.2.1`."""
    after: tuple[str, ...]
    why: str


def explain(plan: Plan, services: Mapping[str, str]) -> list[Step]:
    """Return the steps of a plan. `services` maps rejected or held names to the Service that requests them."""
    steps = [_step(change) for change in plan.changes]
    steps += [Step(name, REFUSED, services.get(name, ""), (), (), why) for name, why in plan.refused.items()]
    steps += [Step(name, HELD, services.get(name, ""), (), (), plan.why_held) for name in plan.held]
    return sorted(steps, key=lambda step: step.name)


def _step(change: Change) -> Step:
    old = change.before.group if change.before else {}
    before, after = lines(old), lines(change.after)
    if change.before is None:
        return Step(change.name, CREATE, change.obj, before, after, f"{display_name(change.obj)} now uses this name")
    if not change.after:
        why = f"{display_name(change.obj)} no longer uses this name or was deleted"
        return Step(change.name, REMOVE, change.obj, before, after, why)
    return Step(change.name, CHANGE, change.obj, before, after, _difference(old, change.after))


def lines(group: Group) -> tuple[str, ...]:
    return tuple(
        f"{rtype} {group[rtype].ttl} {value}" for rtype in sorted(group) for value in sorted(_values(group[rtype]))
    )


def _values(record: RecordSet) -> Iterable[str]:
    for target in record.targets:
        yield _text(target)
    for target in record.standby:
        yield f"{_text(target)} standby"


def _text(target: Target) -> str:
    parts = [target.value, *(f"({target.cluster})" for _ in range(bool(target.cluster)))]
    if target.weight is not None:
        parts.append(f"weight {target.weight}")
    return " ".join([*parts, *target.places])


def _difference(before: Group, after: Group) -> str:
    message = []
    for rtype in sorted({*before, *after}):
        old, new = before.get(rtype), after.get(rtype)
        gone, come = set(_values(old)) if old else set(), set(_values(new)) if new else set()
        values = [*(f"+{value}" for value in sorted(come - gone)), *(f"-{value}" for value in sorted(gone - come))]
        if old and new and old.ttl != new.ttl:
            values.append(f"TTL {old.ttl} to {new.ttl}")
        if old and new and old.check != new.check:
            values.append("health check changed")
        if values:
            message.append(f"{rtype} {', '.join(values)}")
    return "; ".join(message)
