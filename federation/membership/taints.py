"""Parses and applies cluster taints in command-line form. Pure."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from cluster.machinery.objects import Object

EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_TAINT = re.compile(
    r"(?P<key>(?:[a-z0-9.-]{1,253}/)?[A-Za-z0-9](?:[A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?)"
    r"(?:=(?P<value>[A-Za-z0-9](?:[A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?)?)?(?::(?P<effect>[A-Za-z]+))?(?P<away>-)?"
)


@dataclass(frozen=True, slots=True)
class Change:
    """The addition or removal of one taint."""

    key: str
    value: str
    effect: str
    """Empty to remove all taints with this key."""
    away: bool


def read_change(text: str) -> Change:
    """Parse `KEY=VALUE:EFFECT`, `KEY:EFFECT`, `KEY:EFFECT-` or `KEY-`, as kubectl does. Raises ValueError."""
    match = _TAINT.fullmatch(text)
    effect = (match["effect"] or "") if match else ""
    if match is None or not (effect in EFFECTS or (match["away"] and not effect)):
        raise ValueError(
            f"{text!r} is neither KEY[=VALUE]:EFFECT nor KEY[:EFFECT]- with an effect of {', '.join(EFFECTS)}"
        )
    return Change(match["key"], match["value"] or "", effect, bool(match["away"]))


def as_text(taint: Object) -> str:
    value = f"={taint['value']}" if taint.get("value") else ""
    return f"{taint['key']}{value}:{taint['effect']}"


def apply_taint_changes(taints: Sequence[Object], changes: Sequence[Change], now: str) -> list[Object]:
    """
    Return the taints after the changes, in order. A taint with the same key and effect is replaced.

    `now` becomes the timeAdded of NoExecute taints.
    """
    updated = list(taints)
    for change in changes:
        updated = [
            existing
            for existing in updated
            if existing["key"] != change.key or (change.effect and existing["effect"] != change.effect)
        ]
        if not change.away:
            taint: Object = {"key": change.key, "effect": change.effect}
            if change.value:
                taint["value"] = change.value
            if change.effect == "NoExecute":
                taint["timeAdded"] = now
            updated.append(taint)
    return updated
