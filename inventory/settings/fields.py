"""The inventory fields for registries, the control plane and nodes. `inventory.fields` includes them."""

import dataclasses
from collections.abc import Mapping
from typing import Final

from inventory import meanings
from inventory.field import Change, Field, fields_of
from inventory.node_settings_model import NodeSettings
from inventory.settings_model import PLANE, ClusterSettings

Section = Mapping[str, Field]


def _rolled_out(section: Section) -> Section:
    """Mark the fields as changing one host at a time, unless they say otherwise."""
    return {name: dataclasses.replace(f, change=f.change or Change.ROLLED_OUT) for name, f in section.items()}


_CLUSTER_WIDE: Final = _rolled_out(fields_of(ClusterSettings))
TOP_LEVEL: Final[Section] = {name: field for name, field in _CLUSTER_WIDE.items() if not field.within}
CONTROL_PLANE: Final[Section] = {name: field for name, field in _CLUSTER_WIDE.items() if field.within == PLANE}
NODE: Final = _rolled_out(fields_of(NodeSettings))

LABELS_AND_TAINTS: Final[Section] = _rolled_out(
    {
        "labels": Field(kind="labels", description="Labels of the Node."),
        "taints": Field(
            kind="words", description="Taints of the Node: key=value:Effect.", meaning=meanings.taint, is_set=True
        ),
    }
)

GROUPS: Final = Field(
    kind="map",
    section={**LABELS_AND_TAINTS, **NODE},
    pattern=r"[A-Za-z0-9][-A-Za-z0-9_]*",
    pattern_help="letters, digits, hyphens and underscores",
    description="Settings for the hosts that list the group in their `groups`, by name. With `machines`, the name "
    "selects the hosts: `masters`, `workers`, a pool or a machine.",
)
