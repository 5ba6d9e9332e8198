"""Why a Pod is missing or not ready, and helpers to describe that. Pure."""

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from cluster.api.quota import Usage
from cluster.controller_manager.pods import condition
from cluster.data.applications.objects import HELM_NAME
from cluster.data.kinds import MANAGED
from cluster.machinery.objects import Object, annotations_of, controller_of, key_of, labels_of
from cluster.machinery.timestamps import format_time, from_unix
from cluster.problems import Problem, Ref
from cluster.shell_quoting import shell_command


@dataclass(frozen=True, slots=True)
class Fault:
    cause: str
    text: str
    """A sentence for the problem's message."""
    remedy: str
    command: str
    since: float = 0.0
    """In seconds since the epoch; 0 if no object records it."""
    patience: float = 0.0
    """Seconds after `since` for which this is a normal part of starting. 0 if it never is."""
    caused_by: Ref | None = None
    culprit: Ref | None = None
    """The object that is in the way. It gets a problem of its own if it stops several workloads."""
    needs: Usage = field(default_factory=dict)
    """What the missing Pods need of the culprit, if that is a quota."""
    is_in_template: bool = False
    """Whether a change of the Pod template can have caused it, so that undoing the change ends it."""
    failed_at: float = 0.0
    """When the container last exited, if it may have failed for lack of another workload."""

    def is_overdue(self, now: float) -> bool:
        return now >= self.since + self.patience

    def problem(self, reason: str, about: Ref, lead: str = "", **fields: Any) -> Problem:
        """Return the problem of the object that has this fault. Its message starts with `lead`."""
        since = format_time(from_unix(int(self.since))) if self.since else ""
        own: Mapping[str, Any] = {"command": self.command, "remedy": self.remedy, "caused_by": self.caused_by}
        message = f"{lead} {self.text}".strip()
        return Problem(reason, message, about=about, cause=self.cause, since=since, **{**own, **fields})


def seconds_of(timestamp: str | None) -> float:
    """Return a time of an object in seconds since the epoch, or 0 if it is not set."""
    return dt.datetime.fromisoformat(timestamp).timestamp() if timestamp else 0.0


def created_at(obj: Object) -> float:
    return seconds_of(obj["metadata"].get("creationTimestamp"))


def changed_at(obj: Object, kind: str) -> float:
    """Return when a condition last changed, or 0 if the object does not have it."""
    return seconds_of((condition(obj, kind) or {}).get("lastTransitionTime"))


def ref_to(kind: str, obj: Object) -> Ref:
    return Ref(kind, *key_of(obj))


def kubectl(verb: str, about: Ref, *options: str) -> str:
    """Return the command that applies a verb, such as `rollout undo`, to an object."""
    namespace = ("--namespace", about.namespace) if about.namespace else ()
    return shell_command("kubectl", *verb.split(), f"{about.kind.lower()}/{about.name}", *namespace, *options)


def owner_note(obj: Object) -> str:
    """Return where an object must be changed if another program would undo a change with kubectl, or else ""."""
    if labels_of(obj).get(MANAGED) == "true":
        return "A federation manages it, so make the change at the federation."
    if release := annotations_of(obj).get(HELM_NAME):
        return f"It belongs to the Helm release {release[:63]}, so make the change with helm upgrade or helm rollback."
    owner = controller_of(obj)
    return f"{owner['kind']} {owner['name']} manages it, so make the change there." if owner else ""
