"""Build the settings from an inventory whose values have the right format."""

from collections.abc import Mapping, Sequence
from typing import Any

from inventory.errors import FieldError, Path, did_you_mean
from inventory.field import arguments_of, build
from inventory.node_settings_model import NodeSettings
from inventory.settings import fields
from inventory.settings_model import PLANE, Audit, ClusterSettings

Given = Mapping[str, Any]
_UNSUPPORTED = "this setting is not supported on a federation's hosts"
_NO_WINDOW = (
    f"{_UNSUPPORTED}, because a cluster's controller manager leads the window. "
    "Update them with `provision os-update`, or let them share machines with members that have a window"
)


def reference_errors(cluster: Given, *, is_federation: bool) -> list[FieldError]:
    """Report groups that do not exist, files without exactly one content, and settings that a federation lacks."""
    groups = cluster.get("groups", {})
    errors = [
        FieldError(("hosts", number, "groups", index), f'`groups` has no group "{name}"{did_you_mean(name, groups)}')
        for number, host in enumerate(cluster.get("hosts", ()))
        for index, name in enumerate(host.get("groups", ()))
        if name not in groups
    ]
    layers: list[tuple[Path, Given]] = [((), cluster)]
    layers += [(("groups", name), group) for name, group in groups.items()]
    layers += [(("hosts", number), host) for number, host in enumerate(cluster.get("hosts", ()))]
    errors += [
        FieldError((*path, "files", index), 'specify either "source" or "content"')
        for path, layer in layers
        for index, file in enumerate(layer.get("files", ()))
        if ("source" in file) == ("content" in file)
    ]
    if is_federation:
        unsupported = {*fields.NODE, *fields.TOP_LEVEL} - {"proxy"}
        used = [(*path, key) for path, layer in layers for key in layer if key in unsupported]
        used += [("control_plane", key) for key in cluster.get("control_plane", {}) if key in fields.CONTROL_PLANE]
        errors += [FieldError(path, _NO_WINDOW if path == ("maintenance_window",) else _UNSUPPORTED) for path in used]
    return errors


def cluster_settings(cluster: Given) -> ClusterSettings:
    arguments = arguments_of(ClusterSettings, cluster)
    if cluster.get(PLANE, {}).get("audit", True) is None:  # `audit: false` overrides the cluster's default
        arguments["audit"] = Audit(enabled=False)
    return ClusterSettings(directory=cluster.get("base_directory", ""), **arguments)


def layers_of(host: Given, cluster: Given) -> list[Given]:
    """Return the sections that configure a host, from lowest to highest precedence."""
    return [cluster, *(cluster["groups"][name] for name in host.get("groups", ())), host]


def node_settings(layers: Sequence[Given]) -> NodeSettings:
    values = _merged_mappings([{key: layer[key] for key in fields.NODE if key in layer} for layer in layers])
    files = {file["path"]: file for layer in layers for file in layer.get("files", ())}
    return build(NodeSettings, values | {"files": files.values()})


def merged(layers: Sequence[Given], key: str) -> dict[str, Any]:
    """Merge the layers' mappings under `key` at every depth. Other values replace those of earlier layers."""
    return _merged_mappings([layer[key] for layer in layers if key in layer])


def _merged_mappings(mappings: Sequence[Given]) -> dict[str, Any]:
    return {
        name: merged(mappings, name) if isinstance(value, dict) else value
        for mapping in mappings
        for name, value in mapping.items()
    }


def merged_taints(layers: Sequence[Given]) -> tuple[str, ...]:
    """A taint replaces an earlier one with the same key and effect."""
    taints = (taint for layer in layers for taint in layer.get("taints", ()))
    return tuple({(taint.split("=")[0].split(":")[0], taint.rpartition(":")[2]): taint for taint in taints}.values())
