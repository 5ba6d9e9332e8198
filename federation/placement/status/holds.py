"""Says what keeps an object's last change from reaching its clusters, for `federate status`. Pure."""

from collections.abc import Iterator

from cluster.machinery.objects import Object
from federation.placement.record import IN_USE
from federation.placement.rollout.phases import Phase


def holds_of(placement: Object) -> Iterator[dict[str, str]]:
    """Yield the object's unfinished rollout, move or deletion, each with its phase and the reason."""
    spec = placement["spec"]
    named = {name: spec["template"].get(name) or "" for name in ("kind", "namespace", "name")}
    rollout = spec.get("rollout") or {}
    if rollout.get("message") or rollout.get("phase", Phase.COMPLETE) != Phase.COMPLETE:
        yield named | {"phase": rollout["phase"], "message": rollout.get("message") or ""}
    if message := move_message(spec):
        yield named | {"phase": "Moving", "message": message}
    if message := deletion_message(spec):
        yield named | {"phase": "DeletionHeld", "message": message}


def move_message(spec: Object) -> str:
    return f"Pods move one at a time: {spec['move']['message']}" if spec.get("move") else ""


def deletion_message(spec: Object) -> str:
    user = next((entry.get("usedBy") for entry in spec.get("evicting") or () if entry.get("reason") == IN_USE), "")
    return f"it was deleted, and its copies stay while an earlier revision of {user} needs them" if user else ""
