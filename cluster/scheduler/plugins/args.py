"""
Parse the plugin arguments in a profile's `pluginConfig`.

Pure. Names, limits and messages are upstream's: apis/config/validation/validation_pluginargs.go.
"""

from collections.abc import Callable, Mapping
from typing import Any

from cluster.api.node_terms import NodeTerm
from cluster.api.versions import Gate, enabled
from cluster.durations import go_seconds
from cluster.machinery.config_files import ConfigReader, Fields
from cluster.machinery.field_errors import FieldError, duplicate, forbidden, invalid, not_supported, required
from cluster.machinery.names import qualified_name
from cluster.scheduler.pod_terms import preferred_nodes, required_nodes
from cluster.scheduler.profile import DefaultSpread, ScoringStrategy

_STRATEGIES = ("LeastAllocated", "MostAllocated", "RequestedToCapacityRatio")
_ACTIONS = ("DoNotSchedule", "ScheduleAnyway")
_TYPE = ("apiVersion", "kind")

Arguments = dict[str, Any]
"""Fields of a Profile."""


def read_arguments(reading: ConfigReader, configs: Any, path: str, api_version: str) -> Arguments:
    """Return `pluginConfig` as Profile fields. Errors are added to `reading`."""
    arguments: Arguments = {}
    seen = set()
    for at, config in reading.objects(configs, path):
        reading.known(config, at, ("name", "args"))
        name = reading.text(config.get("name"), f"{at}.name")
        args, location = reading.fields(config.get("args"), f"{at}.args"), f"{at}.args"
        if name in seen:
            reading.errors.append(duplicate(at, name))
        seen.add(name)
        if name not in _READERS:
            reading.errors.append(not_supported(f"{at}.name", name, sorted(_READERS)))
            continue
        if args.get("kind", f"{name}Args") != f"{name}Args" or args.get("apiVersion", api_version) != api_version:
            reading.errors.append(invalid(location, args.get("kind"), f"must be {api_version}, kind {name}Args"))
            continue
        arguments |= _READERS[name](reading, args, location)
    return arguments


def _preemption(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "minCandidateNodesPercentage", "minCandidateNodesAbsolute"))
    percentage = _within(reading, args, path, "minCandidateNodesPercentage", 10, 0, 100)
    least = _within(reading, args, path, "minCandidateNodesAbsolute", 100, 0, None)
    if not percentage and not least:
        text = "cannot be zero at the same time as minCandidateNodesAbsolute"
        reading.errors.append(invalid(f"{path}.minCandidateNodesPercentage", 0, text))
    return {"candidate_percentage": percentage, "candidates": least}


def _pod_affinity(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "hardPodAffinityWeight", "ignorePreferredTermsOfExistingPods"))
    ignores = reading.flag(args.get("ignorePreferredTermsOfExistingPods"), f"{path}.ignorePreferredTermsOfExistingPods")
    return {
        "hard_affinity_weight": _within(reading, args, path, "hardPodAffinityWeight", 1, 0, 100),
        "ignore_preferred_terms_of_others": ignores,
    }


def _node_affinity(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "addedAffinity"))
    added = reading.fields(args.get("addedAffinity"), f"{path}.addedAffinity")
    required_, preferred = (f"{kind}DuringSchedulingIgnoredDuringExecution" for kind in ("required", "preferred"))
    reading.known(added, f"{path}.addedAffinity", (required_, preferred))
    terms: tuple[NodeTerm, ...] | None = None
    try:
        terms, preferred_terms = required_nodes(added), preferred_nodes(added)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        reading.errors.append(invalid(f"{path}.addedAffinity", added, f"is not a valid node affinity: {error!r}"))
        preferred_terms = ()
    return {"added_nodes": terms, "added_preferred_nodes": preferred_terms}


def _parse_fit_args(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "ignoredResources", "ignoredResourceGroups", "scoringStrategy"))
    resources = reading.strings(args.get("ignoredResources"), f"{path}.ignoredResources")
    groups = reading.strings(args.get("ignoredResourceGroups"), f"{path}.ignoredResourceGroups")
    for field_name, values in (("ignoredResources", resources), ("ignoredResourceGroups", groups)):
        for at, value in enumerate(values):
            location = f"{path}.{field_name}[{at}]"
            reading.errors += [invalid(location, value, error) for error in qualified_name(value)]
            if field_name == "ignoredResourceGroups" and "/" in value:
                reading.errors.append(invalid(location, value, "resource group name can't contain '/'"))
    strategy = _strategy(reading, args.get("scoringStrategy"), f"{path}.scoringStrategy")
    return {
        "ignored_resources": frozenset(resources),
        "ignored_resource_groups": frozenset(groups),
        "strategy": strategy,
    }


def _strategy(reading: ConfigReader, value: Any, path: str) -> ScoringStrategy:
    fields = reading.fields(value, path)
    if not fields:
        return ScoringStrategy()
    reading.known(fields, path, ("type", "resources", "requestedToCapacityRatio"))
    type_ = reading.text(fields.get("type"), f"{path}.type")
    if type_ not in _STRATEGIES:
        reading.errors.append(not_supported(f"{path}.type", type_, _STRATEGIES))
    resources = _resources(reading, fields.get("resources"), f"{path}.resources", most=100)
    ratio, at = fields.get("requestedToCapacityRatio"), f"{path}.requestedToCapacityRatio"
    shape: tuple[tuple[int, int], ...] = ()
    if type_ == "RequestedToCapacityRatio":
        if ratio is None:
            reading.errors.append(required(at, "must be specified when type is RequestedToCapacityRatio"))
        else:
            reading.known(reading.fields(ratio, at), at, ("shape",))
            shape = _shape(reading, reading.fields(ratio, at).get("shape"), f"{at}.shape")
    elif ratio is not None:
        reading.errors.append(forbidden(at, "must be nil when type is not RequestedToCapacityRatio"))
    return ScoringStrategy(type_, resources or ScoringStrategy().resources, shape)


def _shape(reading: ConfigReader, value: Any, path: str) -> tuple[tuple[int, int], ...]:
    points: list[tuple[int, int]] = []
    for at, point in reading.objects(value, path):
        reading.known(point, at, ("utilization", "score"))
        use = _within(reading, point, at, "utilization", 0, 0, 100)
        if points and use <= points[-1][0]:
            reading.errors.append(invalid(f"{at}.utilization", use, "values must be sorted in increasing order"))
        points.append((use, 10 * _within(reading, point, at, "score", 0, 0, 10)))
    if not points:
        reading.errors.append(required(path, "at least one point must be specified"))
    return tuple(points)


def _resources(reading: ConfigReader, value: Any, path: str, *, most: int) -> tuple[tuple[str, int], ...]:
    weights: dict[str, int] = {}
    for at, resource in reading.objects(value, path):
        reading.known(resource, at, ("name", "weight"))
        name = reading.text(resource.get("name"), f"{at}.name")
        weight = reading.number(resource.get("weight"), f"{at}.weight", 1) or 1
        if not 0 < weight <= most:
            text = "must be 1" if most == 1 else f"resource weight of {name} not in valid range (0, 100]"
            reading.errors.append(invalid(f"{at}.weight", weight, text))
        if name in weights:
            reading.errors.append(duplicate(f"{at}.name", name))
        weights[name] = weight
    return tuple(weights.items())


def _parse_balanced_args(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "resources"))
    resources = _resources(reading, args.get("resources"), f"{path}.resources", most=1)
    return {"balanced_resources": tuple(name for name, _ in resources)} if resources else {}


def _spread(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "defaultConstraints", "defaultingType"))
    type_ = reading.text(args.get("defaultingType"), f"{path}.defaultingType") or "System"
    entries = reading.objects(args.get("defaultConstraints"), f"{path}.defaultConstraints")
    if type_ not in ("System", "List"):
        reading.errors.append(not_supported(f"{path}.defaultingType", type_, ("List", "System")))
    if type_ == "System":
        if entries:
            text = "when .defaultConstraints are not empty"
            reading.errors.append(invalid(f"{path}.defaultingType", type_, text))
        return {}
    spreads: list[DefaultSpread] = []
    for at, constraint in entries:
        spread = _default_spread(reading, constraint, at)
        if any((s.topology_key, s.hard) == (spread.topology_key, spread.hard) for s in spreads):
            action = constraint.get("whenUnsatisfiable")
            reading.errors.append(duplicate(at, f"{{{spread.topology_key}, {action}}}"))
        spreads.append(spread)
    return {"default_spreads": tuple(spreads), "needs_all_topologies": True}


def _default_spread(reading: ConfigReader, constraint: Fields, path: str) -> DefaultSpread:
    reading.known(constraint, path, ("maxSkew", "topologyKey", "whenUnsatisfiable", "labelSelector"))
    skew = reading.number(constraint.get("maxSkew"), f"{path}.maxSkew", 0)
    key = reading.text(constraint.get("topologyKey"), f"{path}.topologyKey")
    action = reading.text(constraint.get("whenUnsatisfiable"), f"{path}.whenUnsatisfiable")
    errors: list[FieldError] = []
    if skew <= 0:
        errors.append(invalid(f"{path}.maxSkew", skew, "not in valid range (0, inf)"))
    if not key:
        errors.append(required(f"{path}.topologyKey", "can not be empty"))
    elif broken := qualified_name(key):
        errors += [invalid(f"{path}.topologyKey", key, error) for error in broken]
    if not action:
        errors.append(required(f"{path}.whenUnsatisfiable", "can not be empty"))
    elif action not in _ACTIONS:
        errors.append(not_supported(f"{path}.whenUnsatisfiable", action, _ACTIONS))
    if constraint.get("labelSelector") is not None:
        text = "constraint must not define a selector, as they deduced for each pod"
        errors.append(forbidden(f"{path}.labelSelector", text))
    reading.errors += errors
    return DefaultSpread(key, skew, action == "DoNotSchedule")


def _parse_volume_args(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    scoring = ("shape",) if enabled(Gate.STORAGE_CAPACITY_SCORING) else ()
    reading.known(args, path, (*_TYPE, "bindTimeoutSeconds", *scoring))
    shape = {"storage_shape": _shape(reading, args["shape"], f"{path}.shape")} if args.get("shape") else {}
    return {"bind_timeout": _within(reading, args, path, "bindTimeoutSeconds", 600, 0, None), **shape}


def _parse_device_args(reading: ConfigReader, args: Fields, path: str) -> Arguments:
    reading.known(args, path, (*_TYPE, "filterTimeout", "bindingTimeout"))
    text = reading.text(args.get("bindingTimeout"), f"{path}.bindingTimeout") or "10m"
    try:
        seconds = go_seconds(text)
    except ValueError:
        seconds = 0
    if seconds < 1:
        reading.errors.append(invalid(f"{path}.bindingTimeout", text, "must be a duration of at least 1s"))
    return {"device_timeout": seconds}


def _within(
    reading: ConfigReader, fields: Fields, path: str, name: str, default: int, low: int, high: int | None
) -> int:
    value = reading.number(fields.get(name), f"{path}.{name}", default)
    if value < low or (high is not None and value > high):
        limits = f"[{low}, inf)" if high is None else f"[{low}, {high}]"
        reading.errors.append(invalid(f"{path}.{name}", value, f"not in valid range {limits}"))
    return value


_READERS: Mapping[str, Callable[[ConfigReader, Fields, str], Arguments]] = {
    "DefaultPreemption": _preemption,
    "InterPodAffinity": _pod_affinity,
    "NodeAffinity": _node_affinity,
    "NodeResourcesFit": _parse_fit_args,
    "NodeResourcesBalancedAllocation": _parse_balanced_args,
    "PodTopologySpread": _spread,
    "VolumeBinding": _parse_volume_args,
    "DynamicResources": _parse_device_args,
}
