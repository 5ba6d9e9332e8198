"""Templates for the tests of member syncs and retained data."""

from typing import Any

from cluster.api.resources import Resource, by_kind
from tests.integration.federation.members import deployment

STORAGE = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def kind(api_version: str, name: str) -> Resource:
    found = by_kind(api_version, name)
    assert found is not None
    return found


DEFINITIONS = kind("apiextensions.k8s.io/v1", "CustomResourceDefinition")


def namespace(name: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


WIDGET = {"kind": "Widget", "metadata": {"name": "one"}, "spec": {"size": 3}}


def widget_definition(group: str) -> dict[str, Any]:
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"}
    return {
        "apiVersion": DEFINITIONS.api_version,
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"widgets.{group}"},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": [version]},
    }


def stateful_set(name, replicas):
    found = {**deployment(name, replicas=replicas), "kind": "StatefulSet"}
    found["spec"] |= {
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": STORAGE}],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
    }
    return found
