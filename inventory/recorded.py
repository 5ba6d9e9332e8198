"""
The facts of an existing cluster that another wording of its inventory does not change. Pure.

The order of the hosts decides their default roles, where Prometheus runs and who takes which snapshot. The order and
spelling of values reach the files on the hosts, so a change would restart services. A cluster therefore keeps the
wording that it has for as long as the inventory means the same.
"""

import dataclasses
import json
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, is_dataclass, replace
from pathlib import PurePath
from typing import Any

from inventory import fields, meanings
from inventory.field import Field, converted_from_json, fields_of_value
from inventory.hardening.policy import hardened_host, policy_of
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.service_options.kubelet import KUBELET

_PLAIN = Field(kind="string", description="")
_OF_HOST = {name: fields.HOST[name] for name in ("address", "public_address", "labels", "taints")}
_SECTIONS = ("settings", "ssh")
"""The attributes that hold settings, but are none themselves."""


@dataclass(frozen=True, kw_only=True, slots=True)
class RecordedFacts:
    """What a cluster has, where the inventory's text alone would give something else."""

    hosts: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The hosts in their order, with the roles that they keep if the inventory gives none."""
    values: Mapping[str, Any] = field(default_factory=dict)
    """The path of a setting, such as `hosts/m1/taints` -> its value as JSON."""


NO_FACTS = RecordedFacts()


def hosts_of(spec: ClusterSpec) -> dict[str, tuple[str, ...]]:
    """Return `RecordedFacts.hosts`. The ingress role is omitted, because it is derived."""
    return {host.name: tuple(sorted(role.value for role in host.roles - {Role.INGRESS})) for host in spec.hosts}


def values_to_record(current: ClusterSpec, wanted: ClusterSpec) -> dict[str, Any]:
    """Return `RecordedFacts.values` for the settings that `wanted` words differently, in whole or in part."""
    earlier: dict[str, Any] = {}
    recorded: dict[str, Any] = {}
    wording = _Wording(wanted)

    def record(path: str, value: Any, setting: Field, annotation: Any) -> Any:
        if path in earlier and (kept := _as_json(wording.kept(value, earlier[path], setting))) != _as_json(value):
            recorded[path] = json.loads(kept)
        return value

    _with_each_setting(current, lambda path, value, setting, annotation: earlier.setdefault(path, value))
    _with_each_setting(wanted, record)
    return recorded


def with_recorded_facts(spec: ClusterSpec, facts: RecordedFacts) -> ClusterSpec:
    """Return the spec with the recorded hosts first, and with each recorded value that still means the same."""
    positions = {name: number for number, name in enumerate(facts.hosts)}
    spec = replace(spec, hosts=tuple(sorted(spec.hosts, key=lambda host: positions.get(host.name, len(positions)))))
    if not facts.values:
        return spec
    wording = _Wording(spec)

    def restore(path: str, value: Any, setting: Field, annotation: Any) -> Any:
        if path not in facts.values:
            return value
        return wording.kept(value, converted_from_json(facts.values[path], annotation), setting)

    restored: ClusterSpec = _with_each_setting(spec, restore)
    return restored


def _with_each_setting(section: Any, visit: Callable[[str, Any, Field, Any], Any], prefix: str = "") -> Any:
    """Return the section with each value replaced by the result of `visit` for its path, value, field and type."""
    settings = _OF_HOST if isinstance(section, HostSpec) else fields_of_value(section)
    changed = {}
    for attribute in dataclasses.fields(section):
        name, value = attribute.name, getattr(section, attribute.name)
        if name == "hosts":
            changed[name] = tuple(_with_each_setting(host, visit, f"hosts/{host.name}/") for host in value)
        elif is_dataclass(value) and (name in settings or name in _SECTIONS):
            changed[name] = _with_each_setting(value, visit, f"{prefix}{name}/")
        elif name in settings and isinstance(value, str | tuple | Mapping):
            changed[name] = visit(f"{prefix}{name}", value, settings[name], attribute.type)
    return replace(section, **changed)


def _as_json(value: Any) -> str:
    """Unlike the values themselves, their JSON differs if the keys have another order."""
    return json.dumps(value, default=dataclasses.asdict)


class _Wording:
    """Compares the values of one cluster by their meaning."""

    def __init__(self, spec: ClusterSpec) -> None:
        self._directory = spec.settings.directory
        hardened = hardened_host(HostSpec(name="", address=""), policy_of(spec))
        self._kubelet_defaults = {
            **{name: setting.default for name, setting in KUBELET.items() if setting.default is not None},
            **{name: () for name, setting in KUBELET.items() if setting.kind == "words"},
            **{name: {} for name, setting in KUBELET.items() if setting.kind == "values"},
            "podPidsLimit": -1,
            **hardened.settings.kubelet,
        }

    def kept(self, value: Any, earlier: Any, setting: Field) -> Any:
        """Return `value`, with the order and spelling of `earlier` in each part that means the same."""
        if self._meaning(value, setting) == self._meaning(earlier, setting):
            return earlier
        if not isinstance(value, Mapping):
            return value
        kept = {}
        for key, item in {**earlier, **value}.items():
            if key in earlier and key in value:
                kept[key] = self.kept(item, earlier[key], _child(setting, key))
            elif self._is_default(key, item, setting) == (key in earlier):  # a new value, or a default as before
                kept[key] = item
        return kept

    def _meaning(self, value: Any, setting: Field) -> Hashable:
        if is_dataclass(value):
            return tuple(self._meaning(getattr(value, name), child) for name, child in fields_of_value(value).items())
        if isinstance(value, Mapping):
            stated = (item for item in value.items() if not self._is_default(*item, setting))
            return frozenset((key, self._meaning(item, _child(setting, key))) for key, item in stated)
        if isinstance(value, tuple | list):
            items = [self._meaning(item, setting) for item in (*(value or setting.if_empty), *setting.implied)]
            return frozenset(items) if setting.is_set else tuple(items)
        function = meanings.addresses if setting.kind in ("address", "addresses", "networks") else setting.meaning
        meaning: Hashable = function(value) if function and isinstance(value, str) else value
        return PurePath(self._directory, meaning) if isinstance(meaning, PurePath) else meaning

    def _is_default(self, key: str, value: Any, setting: Field) -> bool:
        defaults = self._kubelet_defaults if setting.section is KUBELET else setting.default_items or {}
        child = _child(setting, key)
        return key in defaults and self._meaning(value, child) == self._meaning(defaults[key], child)


def _child(setting: Field, key: str) -> Field:
    """Return the field for a value of a mapping."""
    if setting.kind == "section" and setting.section:
        return setting.section[key]
    return replace(_PLAIN, meaning=setting.meaning)
