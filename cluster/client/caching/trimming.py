"""
Remove the fields that a component does not read from the objects that it caches.

A trimmed object has a mark that survives copying, and the API client refuses to send it: an update would delete the
missing fields. Use a patch instead, or get the whole object first.
"""

from collections.abc import Collection

from cluster.machinery.objects import Object

TRIMMED = "hanse.io/trimmed"
"""The top-level key that marks a trimmed object."""
RUNTIME_FIELDS = frozenset(
    {
        "args", "command", "imagePullPolicy", "lifecycle", "livenessProbe", "readinessProbe", "securityContext",
        "startupProbe", "terminationMessagePath", "terminationMessagePolicy", "volumeDevices", "volumeMounts",
        "workingDir",
    }
)  # fmt: skip
"""The fields of a container that say how the kubelet runs it."""


class TrimmedObjectError(ValueError):
    """A trimmed object was about to be written."""


def check_whole(obj: object) -> None:
    """Raise TrimmedObjectError if `obj` is a trimmed object or a copy of one."""
    if isinstance(obj, dict) and TRIMMED in obj:
        raise TrimmedObjectError("cannot write an object from a cache that keeps only some of its fields")


def trim_pod(pod: Object, *, container_fields: Collection[str], status_fields: Collection[str]) -> Object:
    """Remove managedFields and the given fields of each container and container status, in place."""
    pod[TRIMMED] = True
    pod["metadata"].pop("managedFields", None)
    _remove(pod.get("spec") or {}, ("containers", "initContainers"), container_fields)
    _remove(pod.get("status") or {}, ("containerStatuses", "initContainerStatuses"), status_fields)
    return pod


def _remove(parent: Object, lists: tuple[str, ...], fields: Collection[str]) -> None:
    for name in lists:
        if items := parent.get(name):
            parent[name] = [{key: value for key, value in item.items() if key not in fields} for item in items]
