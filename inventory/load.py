"""
Load an inventory file into a ClusterSpec, or report all of its errors with line, column and a suggestion.

Parsing is in yaml_tree.py, the field table in fields.py, and cross-field validation in validate.py.
"""

import dataclasses
import ipaddress
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from types import NoneType
from typing import Any

from inventory import fields, topology
from inventory.edits import Edits, edited
from inventory.errors import FieldError, InvalidInventoryError, Path, did_you_mean, not_allowed
from inventory.field import arguments_of
from inventory.fields import Field
from inventory.model import (
    SHARED_MACHINE_PORTS,
    ClusterSpec,
    ComponentBuild,
    ComponentDownload,
    FederationSettings,
    HostSpec,
    PublicPorts,
    Role,
    SshSettings,
)
from inventory.settings import build as settings
from inventory.validate import role_problems, validate
from inventory.yaml_tree import Document, parse

_NO_ROLES = "a federation's host runs either everything or, with `roles: [etcd]`, only etcd"
_NO_POOLS = "pools are only for a cluster's local or cloud machines; use `groups` for existing hosts"
_KIND_NAMES = {
    "string": "a string",
    "integer": "an integer",
    "boolean": "true or false",
    "address": "an IP address",
    "addresses": "an IP address",
    "networks": "a network such as 10.0.0.0/16",
    "words": "a list of strings",
    "labels": "a mapping of strings to strings",
    "section": "a mapping",
    "sections": "a list of mappings",
    "text": "a string",
    "values": "a mapping",
    "map": "a mapping",
}
_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")


def load_cluster(
    text: str,
    source: str,
    *,
    name: str = "",
    masters: int | None = None,
    etcd_members: int | None = None,
    federation: FederationSettings | None = None,
    edits: Edits | None = None,
    recorded_roles: Mapping[str, Collection[str]] | None = None,
) -> ClusterSpec:
    """
    Parse and validate an inventory.

    Args:
        text: The YAML document.
        source: The prefix of each error, e.g. the file name.
        name: The cluster name, if it overrides the one in the file.
        masters: Number of masters, if the hosts specify no roles.
        etcd_members: Number of etcd members, if the hosts specify no roles.
        federation: Set if the hosts form a federation's control plane.
        edits: The changes that options have made to the document.
        recorded_roles: The roles of an existing cluster's hosts, which replace the default roles.

    Raises:
        InvalidInventoryError: Lists every error.
    """
    document, values, errors = checked_document(text, edits or {}, fields.CLUSTER)
    if "machines" in values:
        errors.append(FieldError(("machines",), "a cluster has either `hosts` or `machines`, and cannot change that"))
    errors += [FieldError((key,), _NO_POOLS) for key in ("pools", "node_autoscaler") if key in values]
    if errors := errors or settings.reference_errors(values, is_federation=federation is not None):
        raise InvalidInventoryError(source, with_positions(errors, document))
    spec = dataclasses.replace(build_spec(values, name), federation=federation)
    if federation:
        errors = [
            FieldError(("hosts", number, "roles"), _NO_ROLES)
            for number, host in enumerate(spec.hosts)
            if host.roles - topology.ONLY_ETCD
        ]
        spec = topology.with_federation_roles(spec)
        errors += validate(spec)
    elif not (errors := topology.validate_counts(len(spec.hosts), masters, etcd_members)):
        spec = _with_roles(spec, recorded_roles or {}, masters, etcd_members)
        errors = validate(spec)
    if errors:
        raise InvalidInventoryError(source, with_positions(errors, document))
    return spec


def _with_roles(
    spec: ClusterSpec, recorded: Mapping[str, Collection[str]], masters: int | None, etcd_members: int | None
) -> ClusterSpec:
    """The recorded roles may not form a cluster while members are being replaced. The caller then has other roles."""
    if recorded and not any(host.roles for host in spec.hosts):
        kept = topology.with_recorded_roles(spec, recorded)
        if not any(role_problems(kept)):
            return kept
    return topology.with_default_roles(spec, masters=masters, etcd_members=etcd_members)


def checked_document(
    text: str, edits: Edits, known: Mapping[str, Field]
) -> tuple[Document, dict[str, Any], list[FieldError]]:
    """Parse and edit a document, and return it with its checked values and its errors."""
    document = parse(text)
    if document.faults:
        return document, {}, list(document.faults)
    return document, *checked_section(edited(document.value, edits), known)


def with_positions(errors: Iterable[FieldError], document: Document) -> list[FieldError]:
    """Return the errors with their lines and columns, in file order."""
    placed = [
        f if f.line else dataclasses.replace(f, line=p[0], column=p[1])
        for f in errors
        for p in [document.place(f.path)]
    ]
    return sorted(placed, key=lambda fault: (fault.line, fault.column))


def checked_section(value: Any, known: Mapping[str, Field]) -> tuple[dict[str, Any], list[FieldError]]:
    """Check a parsed document against these fields, and return its values and errors."""
    checker = _Checker()
    return checker.section(value, known, ()), checker.faults


class _Checker:
    """Checks parsed values against the field table, fills in defaults and collects all errors."""

    def __init__(self) -> None:
        self.faults: list[FieldError] = []

    def section(self, value: Any, known: Mapping[str, Field], path: Path) -> dict[str, Any]:
        if not isinstance(value, dict):
            self._wrong_kind(value, "section", path)
            return {}
        for key in value:
            if key not in known:
                self._unknown_key(key, known, path)
        checked: dict[str, Any] = {}
        for key, field in known.items():
            if field.switch and value.get(key) is False:
                checked[key] = None
            elif value.get(key) is not None:
                checked[key] = self._value(value[key], field, (*path, key))
            elif field.required:
                self.faults.append(FieldError(path, f'"{key}" is missing: {field.description}'))
        return checked

    def _value(self, value: Any, field: Field, path: Path) -> Any:
        if field.kind in ("map", "values"):
            return self._mapping(value, field, path)
        if field.kind == "text":
            return value if isinstance(value, str) else self._wrong_kind(value, field.kind, path)
        if field.kind == "section":
            if field.shorthand and isinstance(value, str):
                value = {field.shorthand: value}
            return self.section({} if field.switch and value is True else value, field.section or {}, path)
        if field.kind == "sections":
            if not isinstance(value, list) or not value:
                self._wrong_kind(value, field.kind, path)
                return []
            return [self.section(item, field.section or {}, (*path, number)) for number, item in enumerate(value)]
        if field.kind == "words":
            return self._string_list(value, field, path)
        if field.kind == "labels":
            return self._labels(value, path)
        return self._plain(value, field, path)

    def _mapping(self, value: Any, field: Field, path: Path) -> dict[str, Any]:
        """Check a mapping whose keys the operator chooses. Numbers and booleans become strings."""
        if not isinstance(value, dict):
            self._wrong_kind(value, field.kind, path)
            return {}
        checked: dict[str, Any] = {}
        for key, item in value.items():
            key_path = (*path, key)
            if field.choices and key not in field.choices:
                self._unknown_key(key, field.choices, path)
            else:
                self._text(key, field, key_path)
            if field.kind == "map":
                checked[key] = self.section({} if item is None else item, field.section or {}, key_path)
            else:
                text = str(item).lower() if isinstance(item, bool | int | float) else item
                checked[key] = self._plain(text, Field(kind="string", description=""), key_path)
        return checked

    def _plain(self, value: Any, field: Field, path: Path) -> Any:
        if field.kind == "boolean":
            return value if isinstance(value, bool) else self._wrong_kind(value, field.kind, path)
        if field.kind == "integer":
            if not isinstance(value, int) or isinstance(value, bool):
                return self._wrong_kind(value, field.kind, path)
            if (field.minimum is not None and value < field.minimum) or (
                field.maximum is not None and value > field.maximum
            ):
                self.faults.append(FieldError(path, f"{value} is not between {field.minimum} and {field.maximum}"))
            return value
        if field.kind == "string" and isinstance(value, float) and field.choices:
            value = f"{value:g}"  # 1.36 without quotes
        if not isinstance(value, str):
            return self._wrong_kind(value, field.kind, path)
        return self._text(value, field, path)

    def _text(self, value: str, field: Field, path: Path) -> str:
        self.faults += [FieldError(path, why) for why in _format_problems(value, field)]
        return value

    def _string_list(self, value: Any, field: Field, path: Path) -> list[str]:
        if not isinstance(value, list) or not all(isinstance(word, str) for word in value):
            self._wrong_kind(value, field.kind, path)
            return []
        for number, word in enumerate(value):
            self._text(word, dataclasses.replace(field, kind="string"), (*path, number))
        return value

    def _labels(self, value: Any, path: Path) -> dict[str, str]:
        if not isinstance(value, dict):
            self._wrong_kind(value, "labels", path)
            return {}
        for key, text in value.items():
            if not isinstance(text, str):
                self.faults.append(FieldError((*path, key), f"expected a string, got {text!r}; put it in quotes"))
        return value

    def _unknown_key(self, key: str, known: Collection[str], path: Path) -> None:
        hint = did_you_mean(key, known) or f"; valid keys are {', '.join(known)}"
        self.faults.append(FieldError((*path, key), f"unknown key{hint}"))

    def _wrong_kind(self, value: Any, kind: str, path: Path) -> None:
        shown = {NoneType: "nothing", list: "a list", dict: "a mapping"}.get(type(value)) or repr(value)
        self.faults.append(FieldError(path, f"expected {_KIND_NAMES[kind]}, got {shown}"))


def _format_problems(value: str, field: Field) -> Iterator[str]:
    if _CONTROL_CHARACTER.search(value):
        yield f"{value!r} contains a line break or another control character"
    elif field.kind in ("address", "addresses", "networks"):
        yield from _ip_problems(value, field.kind)
    elif field.choices and value not in field.choices:
        hint = did_you_mean(value, field.choices) or f"; allowed values are {', '.join(field.choices)}"
        yield f'unknown value "{value}"{hint}'
    elif field.pattern and not re.fullmatch(field.pattern, value):
        yield not_allowed(value, field.pattern, field.pattern_help)


def _ip_problems(value: str, kind: str) -> Iterator[str]:
    if "%" in value:
        yield f'"{value}" has an IPv6 zone, which is not supported'
        return
    parts, versions = [value] if kind == "address" else value.split(","), []
    for part in parts:
        try:
            versions.append((ipaddress.ip_network(part) if kind == "networks" else ipaddress.ip_address(part)).version)
        except ValueError as error:
            yield f'"{part}" is not a network: {error}' if kind == "networks" else f'"{part}" is not an IP address'
    if len(set(versions)) < len(versions) == len(parts):
        yield f'"{value}" has two values of the same IP family; specify one value, or one IPv4 and one IPv6'


def build_spec(values: Mapping[str, Any], name: str) -> ClusterSpec:
    """Build the spec from checked values. Its hosts have only the roles that they state."""
    return ClusterSpec(
        name=name or values.get("name", "dev"),
        hosts=tuple(_build_host(host, values) for host in values.get("hosts", ())),
        hooks={hook: tuple(playbooks) for hook, playbooks in values.get("hooks", {}).items()},
        components=tuple(_component(name, build) for name, build in values.get("components", {}).items()),
        settings=settings.cluster_settings(values),
        **arguments_of(ClusterSpec, values),
    )


def _component(name: str, values: Mapping[str, Any]) -> ComponentBuild:
    downloads = tuple(
        ComponentDownload(architecture=key, url=download["url"], sha256=download["sha256"].lower())
        for key, download in values.items()
        if key != "version"
    )
    return ComponentBuild(name=name, version=values["version"].removeprefix("v"), downloads=downloads)


def _build_host(values: Mapping[str, Any], cluster: Mapping[str, Any]) -> HostSpec:
    layers = settings.layers_of(values, cluster)
    roles = frozenset(Role.CONTROL_PLANE if role == "master" else Role(role) for role in values.get("roles", []))
    address, _, second_address = values["address"].partition(",")
    shares_machine = values.get("shares_machine", False)
    ports = SHARED_MACHINE_PORTS if shares_machine else PublicPorts()
    return HostSpec(
        name=values["name"],
        address=address,
        second_address=str(ipaddress.ip_address(second_address)) if second_address else "",
        public_address=values.get("public_address", ""),
        public_ports=dataclasses.replace(ports, **values.get("public_ports", {})),
        shares_machine=shares_machine,
        roles=roles,
        ssh=SshSettings(**{**cluster.get("ssh", {}), **values.get("ssh", {})}),
        labels=settings.merged(layers, "labels"),
        taints=settings.merged_taints(layers),
        settings=settings.node_settings(layers),
        runs_kube_proxy=cluster.get("network", {}).get("kube_proxy", True),
        interface=values.get("interface", ""),
    )
