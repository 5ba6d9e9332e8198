"""Removes the fields of a template that each member sets for itself, as the table for carrying objects says. Pure."""

from cluster.data.applications.carrying.rules import drop_fields
from cluster.data.applications.carrying.table import NODE_PORT, Way
from cluster.machinery.objects import Object
from federation.placement.rendering.node_ports import SHARED, mode_of


def strip(obj: Object) -> None:
    """Remove them from the object in place. Node ports that the federation has chosen for all members stay."""
    drop_fields(obj, Way.TEMPLATE, kept=(NODE_PORT,) if mode_of(obj) == SHARED else ())
