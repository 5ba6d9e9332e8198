"""Build the scenarios of this suite."""

from collections.abc import Sequence
from typing import Any

from cluster.machinery.objects import Object
from tests.compare.suite import Scenario

CONFIG_MAP = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": "settings"},
    "data": {"app.conf": "a=1\n", "EMPTY": "", "LEVEL": "$(HOME) é", ".hidden": "h"},
    "binaryData": {"binary": "AP8="},
}
SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": "keys"},
    "stringData": {"tls.key": "private", "PASSWORD": "two\nlines"},
}
VIEW = {"view": {}}


def container(name: str = "main", **fields: Any) -> Object:
    return {"name": name, "command": ["sleep", "1000"], **fields}


def mount(name: str, path: str, **fields: Any) -> Object:
    return {"name": name, "mountPath": path, **fields}


def scenario(
    name: str,
    main: Object | None = None,
    *,
    steps: Sequence[Object] = (VIEW,),
    objects: Sequence[Object] = (),
    metadata: Object | None = None,
    others: Sequence[Object] = (),
    **spec: Any,
) -> Scenario:
    """Return a Pod whose container `main` has these fields, with a ConfigMap and a Secret in its namespace."""
    pod = {"metadata": metadata or {}, "spec": {"containers": [container(**(main or {})), *others], **spec}}
    return Scenario(name, {"objects": [CONFIG_MAP, SECRET, *objects], "pod": pod, "steps": list(steps)})


def warning(reason: str) -> Object:
    """Return a step that observes the first Event with this reason."""
    return {"event": reason}


def refused(name: str, main: Object | None = None, reason: str = "Failed", **spec: Any) -> Scenario:
    """Return a Pod whose container does not start."""
    return scenario(name, main, steps=[warning(reason)], **spec)


def views(*names: str) -> list[Object]:
    return [{"view": {"container": name}, "as": name} for name in names]
