"""Describes how an object in the store differs from its copies. Pure."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.placement.tenancy.quota_shares import is_federation_wide
from federation.placement.workloads import QUOTA
from federation.recovery import shares
from federation.recovery.adoption import with_carried_annotations, with_limits, with_totals
from federation.recovery.compare import Comparison
from federation.recovery.content import changes

CHANGED, UNKNOWN, MISSING, UNPLACED = "Changed", "OnlyInMember", "OnlyInStore", "NotPlacedThere"
MAX_FIELDS, MAX_VALUE = 4, 60


@dataclass(frozen=True, slots=True)
class Difference:
    cluster: str
    ref: Ref
    state: str
    details: str = ""
    """For a changed object: `path: value in the store -> value in the member`. Never the data of a Secret."""


def differences_of(comparison: Comparison) -> Iterator[Difference]:
    for name in sorted(comparison.surroundings.held):
        if name not in comparison.copies:
            if name in comparison.recorded:
                yield Difference(
                    name, comparison.ref, MISSING, "deleted there" if comparison.was_applied(name) else "new"
                )
        elif comparison.template is None:
            yield Difference(name, comparison.ref, UNKNOWN)
        else:
            details = _describe(comparison, comparison.template, name)
            if name not in comparison.recorded and name not in comparison.evicting:
                yield Difference(name, comparison.ref, UNPLACED, details)
            elif details:
                yield Difference(name, comparison.ref, CHANGED, details)


def _describe(comparison: Comparison, template: Object, cluster: str) -> str:
    stored, running = (
        shares.counts_of(entries.get(cluster) or {}) for entries in (comparison.recorded, comparison.running)
    )
    if comparison.ref[:2] == QUOTA and is_federation_wide(template):  # its shares follow demand
        counts = changes(template, with_totals(comparison, template)[0])
    else:
        counts = changes(stored, running) if comparison.is_summed else iter(())
    differences = [
        *counts,
        *changes(*comparison.explained_pair(template, cluster)),
        *changes(template, with_limits(comparison, with_carried_annotations(comparison, template))[0]),
    ]
    is_secret = (comparison.ref.group, comparison.ref.kind) == ("", "Secret")
    lines = [path if is_secret else f"{path}: {_shown(old)} -> {_shown(new)}" for path, old, new in differences]
    return "; ".join(lines[:MAX_FIELDS]) + ("; …" if len(lines) > MAX_FIELDS else "")


def _shown(value: Any) -> str:
    text = "none" if value is None else value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= MAX_VALUE else f"{text[: MAX_VALUE - 1]}…"
