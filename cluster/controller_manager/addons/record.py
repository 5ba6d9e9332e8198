"""
The list of applied addon objects, stored in a ConfigMap so that the next leader can prune them.

An object is recorded before it is created and removed from the record after it is deleted.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.api import resources
from cluster.api.addon_objects import AddonKey
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound

NAME, NAMESPACE = "addon-manager", "kube-system"
_FIELD = "applied"


@dataclass(slots=True)
class AddonRecord:
    """The applied objects. Call `load` first, and `save` when `files` changes."""

    client: ApiClient
    files: dict[AddonKey, str] = field(default_factory=dict)
    """The manifest file that defines each object."""
    config_map: Object | None = None
    """The ConfigMap as last read or written."""

    async def load(self) -> None:
        """Raises ApiError."""
        try:
            self.config_map = await self.client.get(resources.CONFIG_MAPS, NAME, namespace=NAMESPACE)
        except NotFound:
            self.config_map, self.files = None, {}
            return
        rows = json.loads((self.config_map.get("data") or {}).get(_FIELD) or "[]")
        self.files = {AddonKey(*row[:4]): row[4] for row in rows}

    async def save(self, files: Mapping[AddonKey, str]) -> None:
        """Raises ApiError."""
        if self.config_map is not None and files == self.files:
            return
        rows = [[*key, files[key]] for key in sorted(files)]
        wanted: Object = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": NAME, "namespace": NAMESPACE},
            "data": {_FIELD: json.dumps(rows, indent=0)},
        }
        if self.config_map is None:
            self.config_map = await self.client.create(resources.CONFIG_MAPS, wanted)
        else:
            self.config_map = await self.client.update(resources.CONFIG_MAPS, wanted)
        self.files = dict(files)
