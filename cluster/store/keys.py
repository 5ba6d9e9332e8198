"""
The etcd key of each object. The layout matches upstream, so that other tools can read, audit and adopt a store.

Source: Kubernetes, pkg/kubeapiserver/default_storage_factory_builder.go.
"""

from cluster.api.resources import ALL, Resource

PREFIX = "/registry/"

# Built-in resources whose storage prefix is not their plural name.
_STORAGE_PREFIXES = {
    "replicationcontrollers": "controllers",
    "endpoints": "services/endpoints",
    "nodes": "minions",
    "services": "services/specs",
    "ingresses.networking.k8s.io": "ingress",
    "customresourcedefinitions.apiextensions.k8s.io": "apiextensions.k8s.io/customresourcedefinitions",
    "apiservices.apiregistration.k8s.io": "apiregistration.k8s.io/apiservices",
    # Two names for the same objects.
    "events.events.k8s.io": "events",
}


def storage_prefix(resource: Resource, *, custom: bool = False) -> str:
    """Return a resource's storage prefix for all API versions, e.g. `pods`, `services/specs` or `example.com/ships`."""
    if custom:
        return f"{resource.group}/{resource.plural}"
    return _STORAGE_PREFIXES.get(resource.qualified, resource.plural)


def object_key(place_name: str, namespace: str, name: str) -> str:
    return f"{PREFIX}{place_name}/{namespace}/{name}" if namespace else f"{PREFIX}{place_name}/{name}"


def collection_prefix(place_name: str, namespace: str = "") -> str:
    return f"{PREFIX}{place_name}/{namespace}/" if namespace else f"{PREFIX}{place_name}/"


def resource_of_prefix(place_name: str) -> tuple[str, str]:
    """Return (plural, group) for a storage prefix: `ingress` -> ("ingresses", "networking.k8s.io")."""
    if place_name == "events":
        return "events", ""  # served by two groups, stored under the core group
    for resource in ALL:
        if storage_prefix(resource) == place_name:
            return resource.plural, resource.group
    group, _, plural = place_name.rpartition("/")
    return plural, group


place = storage_prefix
"""The name of `storage_prefix` in earlier versions, which external programs call."""
