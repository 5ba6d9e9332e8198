"""
Upstream's plugins with their extension points, and which of them a profile's `plugins` enables.

Pure. Source: apis/config/v1/default_plugins.go, framework/runtime/framework.go (expandMultiPointPlugins).
"""

from collections.abc import Mapping
from dataclasses import dataclass

from cluster.machinery.config_files import ConfigReader, Fields
from cluster.machinery.field_errors import duplicate, invalid, not_supported
from cluster.scheduler.profile import FILTERS, WEIGHTS

_FILTERS = frozenset({"preFilter", "filter"})
_SCORES = frozenset({"preScore", "score"})
POINTS: Mapping[str, frozenset[str]] = {
    "SchedulingGates": frozenset({"preEnqueue"}),
    "PrioritySort": frozenset({"queueSort"}),
    "NodeUnschedulable": frozenset({"filter"}),
    "NodeName": frozenset({"filter"}),
    "TaintToleration": _SCORES | {"filter"},
    "NodeAffinity": _FILTERS | _SCORES,
    "NodePorts": _FILTERS,
    "NodeResourcesFit": _FILTERS | _SCORES,
    "VolumeRestrictions": _FILTERS,
    "NodeVolumeLimits": _FILTERS,
    "VolumeBinding": _FILTERS | _SCORES | {"reserve", "preBind"},
    "VolumeZone": _FILTERS,
    "PodTopologySpread": _FILTERS | _SCORES,
    "InterPodAffinity": _FILTERS | _SCORES,
    "DynamicResources": _FILTERS | {"preEnqueue", "postFilter", "reserve", "preBind", "score"},
    "DefaultPreemption": frozenset({"preEnqueue", "postFilter"}),
    "NodeResourcesBalancedAllocation": _SCORES,
    "ImageLocality": frozenset({"score"}),
    "DefaultBinder": frozenset({"bind"}),
    "NodeDeclaredFeatures": _FILTERS,
}
"""The extension points of each plugin, in upstream's plugin order."""
EXTENSION_POINTS = (
    "preEnqueue", "queueSort", "preFilter", "filter", "postFilter", "preScore", "score", "reserve", "permit",
    "preBind", "bind", "postBind",
)  # fmt: skip
_ALWAYS = {"SchedulingGates": "preEnqueue", "PrioritySort": "queueSort", "DefaultBinder": "bind"}
"""Plugins that are required to queue and bind Pods."""


@dataclass(frozen=True, slots=True)
class _Set:
    """The `enabled` and `disabled` lists of one extension point."""

    enabled: dict[str, int]
    """Weights by plugin name; 0 if unspecified."""
    disabled: frozenset[str]

    def turns_off(self, name: str) -> bool:
        return name in self.disabled or "*" in self.disabled


@dataclass(frozen=True, slots=True)
class Plugins:
    """The enabled plugins."""

    filters: frozenset[str]
    weights: Mapping[str, int]
    preempts: bool


def read_plugins(reading: ConfigReader, fields: Fields, path: str) -> Plugins:
    """Return the plugins that a profile enables. Errors are added to `reading`."""
    reading.known(fields, path, (*EXTENSION_POINTS, "multiPoint"))
    everywhere = _read_set(reading, fields.get("multiPoint"), f"{path}.multiPoint", "")
    multi = {} if "*" in everywhere.disabled else dict.fromkeys(POINTS, 0)
    multi = {name: weight for name, weight in multi.items() if name not in everywhere.disabled} | everywhere.enabled
    on: dict[str, dict[str, int]] = {}
    for point in EXTENSION_POINTS:
        point_set = _read_set(reading, fields.get(point), f"{path}.{point}", point)
        on[point] = {
            name: weight for name, weight in multi.items() if point in POINTS[name] and not point_set.turns_off(name)
        } | point_set.enabled
    for name, point in _ALWAYS.items():
        if name not in on[point]:
            reading.errors.append(
                invalid(f"{path}.{point}", name, "cannot be disabled: no other plugin can replace it")
            )
    for first, second in (("preFilter", "filter"), ("preScore", "score")):
        for name in on[second]:
            if first in POINTS[name] and name not in on[first]:
                text = f"is disabled here but enabled at {second}, which requires it"
                reading.errors.append(invalid(f"{path}.{first}", name, text))
    return Plugins(
        filters=FILTERS & frozenset(on["filter"]),
        weights={name: on["score"][name] or WEIGHTS[name] for name in WEIGHTS if name in on["score"]},
        preempts="DefaultPreemption" in on["postFilter"],
    )


def _read_set(reading: ConfigReader, value: object, path: str, point: str) -> _Set:
    fields = reading.fields(value, path)
    reading.known(fields, path, ("enabled", "disabled"))
    enabled: dict[str, int] = {}
    for at, plugin in reading.objects(fields.get("enabled"), f"{path}.enabled"):
        reading.known(plugin, at, ("name", "weight"))
        name, weight = reading.text(plugin.get("name"), f"{at}.name"), reading.number(plugin.get("weight"), at, 0)
        if name not in POINTS:
            reading.errors.append(not_supported(f"{at}.name", name, sorted(POINTS)))
        elif point and point not in POINTS[name]:
            reading.errors.append(invalid(f"{at}.name", name, f"does not implement {point}"))
        elif name in enabled:
            reading.errors.append(duplicate(f"{at}.name", name))
        elif weight < 0:
            reading.errors.append(invalid(f"{at}.weight", weight, "must not be negative"))
        else:
            enabled[name] = weight or (1 if point == "score" else 0)
    disabled = set()
    for at, plugin in reading.objects(fields.get("disabled"), f"{path}.disabled"):
        reading.known(plugin, at, ("name", "weight"))
        name = reading.text(plugin.get("name"), f"{at}.name")
        if name != "*" and name not in POINTS:
            reading.errors.append(not_supported(f"{at}.name", name, ["*", *sorted(POINTS)]))
        disabled.add(name)
    return _Set(enabled, frozenset(disabled))
