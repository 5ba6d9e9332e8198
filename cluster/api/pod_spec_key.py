"""The key under which the results of checking a Pod spec are remembered."""

import re

from cluster.machinery.memo import content_key
from cluster.machinery.objects import Object

_TOKEN_VOLUME = re.compile(r"kube-api-access-[a-z0-9]{5}")


def pod_spec_key(spec: Object) -> bytes | None:
    """
    Return a key that is equal for the Pods of one template, or None if the spec must always be checked.

    Admission appends a volume with a random name to each Pod. Every occurrence of that name is replaced with a byte
    that JSON cannot contain, so specs with the same key differ only by a consistent renaming between two valid names.
    """
    volumes = spec.get("volumes")
    if not volumes:
        return content_key(spec)
    if any("ephemeral" in volume for volume in volumes):
        return None  # validity depends on the Pod's name
    key, name = content_key(spec), volumes[-1].get("name") or ""
    return key.replace(name.encode(), b"\0") if key and _TOKEN_VOLUME.fullmatch(name) else key
