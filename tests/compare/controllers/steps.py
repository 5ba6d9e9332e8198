"""
The steps of a history, as JSON. player.py performs them.

A step should make one write that a controller reacts to, or writes whose order does not affect the result. Otherwise
the result depends on a race between the controllers and the test.
"""

from cluster.api import resources
from cluster.machinery.objects import Object

_BY_KIND = {resource.kind: resource for resource in reversed(resources.ALL)}
SETTLE = {"do": "settle"}
"""Wait for the controllers within a step."""
RESYNC = {"do": "resync"}
"""Touch every workload, so that controllers that wait for a retry or a periodic resync act now."""


def resource_of(kind: str) -> resources.Resource:
    return _BY_KIND[kind]


def step(title: str, *actions: Object) -> Object:
    return {"title": title, "actions": list(actions)}


def manifest(kind: str, name: str, metadata: Object | None = None, **fields: object) -> Object:
    metadata = {"name": name, **(metadata or {})}
    return {"apiVersion": resource_of(kind).api_version, "kind": kind, "metadata": metadata, **fields}


def create(obj: Object) -> Object:
    """The player adds the UIDs to the object's owner references."""
    return {"do": "create", "object": obj}


def patch(kind: str, name: str, change: Object, subresource: str = "") -> Object:
    return {"do": "patch", "kind": kind, "name": name, "change": change, "options": {"subresource": subresource}}


def release(kind: str, name: str, finalizer: str) -> Object:
    change = {"metadata": {"$deleteFromPrimitiveList/finalizers": [finalizer]}}
    return {**patch(kind, name, change), "options": {"patch_type": "strategic"}}


def delete(kind: str, name: str, policy: str = "Background") -> Object:
    return {"do": "delete", "kind": kind, "name": name, "policy": policy}


def on_pods(verb: str, pick: int | None = None, **arguments: object) -> Object:
    """Apply a verb of kubelet.py to one of the Pods that it applies to, or to all of them if `pick` is None."""
    return {"do": "pods", "verb": verb, "pick": pick, "arguments": arguments}


def on_one(kind: str, pick: int, action: Object) -> Object:
    """Apply a patch or a deletion to an object whose name a controller chose."""
    return {"do": "one", "kind": kind, "pick": pick, "action": action}
