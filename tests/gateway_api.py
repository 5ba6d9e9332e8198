"""The Gateway API CRDs that are installed in clusters with ingress."""

import functools
from pathlib import Path
from typing import Any

from cluster.machinery.manifests import read_manifests
from cluster.machinery.objects import Object

FILE = Path(__file__).parents[1] / "playbooks/addons/gateway-api.yaml"


@functools.cache
def definitions() -> tuple[Object, ...]:
    """Return the CustomResourceDefinitions. They are cached, so copy one before changing it."""
    return tuple(
        manifest for manifest in read_manifests(FILE.read_bytes()) if manifest["kind"] == "CustomResourceDefinition"
    )


def undescribed(definition: Any) -> Any:
    """Remove the descriptions. The result is a tenth of the size and validates the same objects."""
    if isinstance(definition, list):
        return [undescribed(item) for item in definition]
    if not isinstance(definition, dict):
        return definition
    return {
        key: undescribed(value)
        for key, value in definition.items()
        if key != "description" or not isinstance(value, str)
    }
