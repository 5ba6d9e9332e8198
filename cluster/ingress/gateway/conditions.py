"""Gateway API conditions, each with a reason and an observed generation."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class Condition:
    type: str
    is_true: bool
    reason: str
    message: str = ""


def as_status(conditions: Iterable[Condition], obj: Object, old: Sequence[Object], now: str) -> list[Object]:
    """
    Serialize conditions for the status of `obj`, keeping lastTransitionTime from `old` if the status is unchanged.
    """
    before = {condition.get("type"): condition for condition in old}
    result = []
    for condition in conditions:
        status = "True" if condition.is_true else "False"
        last = before.get(condition.type) or {}
        since = last.get("lastTransitionTime") if last.get("status") == status else None
        result.append(
            {
                "type": condition.type,
                "status": status,
                "reason": condition.reason,
                "message": condition.message,
                "observedGeneration": int(obj["metadata"].get("generation") or 0),
                "lastTransitionTime": since or now,
            }
        )
    return result
