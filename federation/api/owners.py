"""The annotation that makes a template eligible for garbage collection, and its owners. Pure."""

from cluster.machinery.objects import Object

COLLECTED = "federation.hanse.io/collect-with-owners"
"""
Annotation that the API server sets to "true" whenever a client changes an object's ownerReferences.

Releases without garbage collection left dangling references behind. Objects without the annotation are not deleted for
those.
"""


def owners_of(obj: Object | None) -> list[Object]:
    return ((obj or {}).get("metadata") or {}).get("ownerReferences") or []


def is_collected(obj: Object | None) -> bool:
    return bool((((obj or {}).get("metadata") or {}).get("annotations") or {}).get(COLLECTED) == "true")
