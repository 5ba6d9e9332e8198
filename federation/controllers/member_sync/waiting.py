"""Tracks objects that wait for an event, and wakes them when it occurs."""

from collections.abc import Callable
from typing import NamedTuple

from federation.api.refs import Ref


class ForKind(NamedTuple):
    """Waits until the member serves the kind and its informer has synced."""

    group: str
    kind: str


class ForObject(NamedTuple):
    """Waits until the object's first write completes, successfully or not."""

    ref: Ref


class ForDeletions(NamedTuple):
    """Waits until earlier deletions in a namespace, or at cluster scope, have been sent."""

    namespace: str


class ForDeletionsAllowed(NamedTuple):
    """Waits until deletions, or all writes, are unblocked."""


WaitReason = ForKind | ForObject | ForDeletions | ForDeletionsAllowed


class WaitingObjects:
    """The waiting objects by event. They are not polled."""

    def __init__(self, wake: Callable[[Ref], None]) -> None:
        self._wake = wake
        self._waiting: dict[WaitReason, set[Ref]] = {}

    def add(self, ref: Ref, needed: WaitReason) -> None:
        self._waiting.setdefault(needed, set()).add(ref)

    def happened(self, needed: WaitReason) -> None:
        for ref in self._waiting.pop(needed, ()):
            self._wake(ref)

    def kinds_changed(self) -> None:
        for needed in [condition for condition in self._waiting if isinstance(condition, ForKind)]:
            self.happened(needed)
