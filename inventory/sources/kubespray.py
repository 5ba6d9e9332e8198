"""Convert an Ansible inventory with kubespray's groups and variables to a Hanse inventory."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from inventory.errors import FieldError, InvalidInventoryError
from inventory.sources.ansible_inventory import (
    ENCRYPTED,
    AnsibleInventory,
    Group,
    ReadText,
    read_ansible_inventory,
    read_variable_files,
)

ROLE_GROUPS = {
    "control_plane": ("kube_control_plane", "kube-master", "kube_master"),
    "etcd": ("etcd",),
    "node": ("kube_node", "kube-node"),
}
"""Role -> kubespray's group, followed by its former names."""

_CLUSTER_GROUPS = ("k8s_cluster", "k8s-cluster")
_SETTINGS = {
    "kube_service_addresses": ("network", "service_cidr"),
    "kube_pods_subnet": ("network", "pod_cidr"),
    "kube_network_node_prefix": ("network", "node_mask_size"),
    "dns_domain": ("network", "domain"),
    "supplementary_addresses_in_ssl_keys": ("control_plane", "extra_names"),
}
_PASSWORDS = {
    "--ask-pass": ("ansible_password", "ansible_ssh_pass", "ansible_ssh_password"),
    "--ask-become-pass": ("ansible_become_password", "ansible_become_pass", "ansible_sudo_pass"),
}
_IMPLICIT = {"inventory_file", "inventory_dir"}
_SHOWN_FIRST = ("ansible_", "kube_network_plugin", "container_manager", "kube_version", "kube_")
_MAX_SHOWN = 8
_REFERENCE = re.compile(r"\{\{\s*(\w+)\s*\}\}")


class Converted(NamedTuple):
    document: dict[str, Any]
    warnings: tuple[str, ...]


def convert(text: str, source: str, folder: Path, read: ReadText) -> Converted:
    """Convert an inventory file whose group_vars and host_vars are in `folder`. Raises InvalidInventoryError."""
    conversion = _Conversion(read_ansible_inventory(text, source), folder, read)
    document = conversion.document()
    if conversion.errors:
        raise InvalidInventoryError(source, dict.fromkeys(conversion.errors))
    return Converted(document, conversion.warnings())


class _Conversion:
    def __init__(self, inventory: AnsibleInventory, folder: Path, read: ReadText) -> None:
        self.errors: list[FieldError] = []
        self._inventory = inventory
        self._folder = folder
        self._read_text = read
        self._used = set(_IMPLICIT)
        self._encrypted: set[Path] = set()
        self._files: dict[tuple[str, str], Mapping[str, Any]] = {}
        self._variables: dict[str, dict[str, Any]] = {}
        self._members = {role: self._hosts_in(*names) for role, names in ROLE_GROUPS.items()}
        # kubespray creates this group if the inventory lacks it.
        nodes = tuple({*self._members["control_plane"], *self._members["node"]})
        self._groups = {**dict.fromkeys(_CLUSTER_GROUPS, Group(nodes, {}, (1, 0))), **inventory.groups}

    def document(self) -> dict[str, Any]:
        for role, members in self._members.items():
            if not members:
                self.errors.append(FieldError((), f"the group {ROLE_GROUPS[role][0]} is missing or has no hosts"))
        if self.errors:
            return {}
        hosts = [name for name in self._inventory.hosts if any(name in group for group in self._members.values())]
        document: dict[str, Any] = {}
        for variable, (section, field) in _SETTINGS.items():
            if (value := self._cluster_value(variable)) is not None:
                document.setdefault(section, {})[field] = _number(value)
        if isinstance(balancer := self._cluster_value("loadbalancer_apiserver"), dict):
            if str(balancer.get("port", 6443)) != "6443":
                self.errors.append(FieldError(("loadbalancer_apiserver", "port"), "only port 6443 is supported"))
            name = self._cluster_value("apiserver_loadbalancer_domain_name") or balancer.get("address")
            document.setdefault("control_plane", {})["load_balancer"] = name
        if (name := self._cluster_value("hanse_name")) is not None:
            document["name"] = name
        document = self._overridden(document, self._cluster_value("hanse"), "hanse")
        return {**document, "hosts": [self._host(name) for name in hosts]}

    def warnings(self) -> tuple[str, ...]:
        messages = [f"{path} is encrypted with Ansible Vault and was not read" for path in sorted(self._encrypted)]
        ignored = {name for variables in self._variables.values() for name in variables} - self._used
        for option, names in _PASSWORDS.items():
            messages += [
                f"{name} is not read, because the inventory is stored; use {option}"
                for name in names
                if name in ignored
            ]
            ignored -= set(names)
        if ignored:
            names_shown = sorted(
                ignored, key=lambda name: ([not name.startswith(prefix) for prefix in _SHOWN_FIRST], name)
            )
            more = f" and {len(ignored) - _MAX_SHOWN} more" if len(ignored) > _MAX_SHOWN else ""
            messages.append(f"these variables have no effect: {', '.join(names_shown[:_MAX_SHOWN])}{more}")
        return tuple(messages)

    def _host(self, name: str) -> dict[str, Any]:
        ssh = self._ssh(name)
        ssh["become"] = _boolean(self._value(name, "ansible_become"))
        if ssh["become"] is None and ssh["user"] not in (None, "root"):
            ssh["become"] = True  # kubespray always runs with --become
        if bastion := next(iter(self._hosts_in("bastion")), "bastion" if "bastion" in self._inventory.hosts else ""):
            hop = self._ssh(bastion)
            ssh["bastion"] = f"{hop['user'] or ssh['user'] or 'root'}@{hop['address'] or bastion}:{hop['port'] or 22}"
        address = self._value(name, "ip")
        if address is None and _is_ipv4(ssh["address"]) and not ssh["address"].startswith("127."):
            address, ssh["address"] = ssh["address"], None
        if address is not None and ssh["address"] is None and self._value(name, "ip") is not None:
            ssh["address"] = name  # Ansible connects to the inventory name
        labels = self._value(name, "node_labels")
        host = {
            "name": name,
            "address": address,
            "roles": [role for role, members in self._members.items() if name in members],
            "ssh": _present(ssh),
            "labels": {key: _text(value) for key, value in labels.items()} if isinstance(labels, dict) else labels,
            "taints": self._value(name, "node_taints"),
        }
        self._used.add("etcd_member_name")  # members are named after their hosts
        return self._overridden(_present(host), self._value(name, "hanse_host"), "hanse_host")

    def _ssh(self, host: str) -> dict[str, Any]:
        return {
            "address": self._value(host, "ansible_ssh_host", "ansible_host"),
            "user": self._value(host, "ansible_ssh_user", "ansible_user"),
            "port": _number(self._value(host, "ansible_ssh_port", "ansible_port")),
            "key": self._value(host, "ansible_ssh_private_key_file", "ansible_private_key_file"),
        }

    def _overridden(self, base: dict[str, Any], overrides: Any, variable: str) -> dict[str, Any]:
        if not isinstance(overrides, dict | None):
            self.errors.append(FieldError((variable,), "expected a mapping of inventory fields"))
            return base
        for key, value in (overrides or {}).items():
            both = isinstance(value, dict) and isinstance(base.get(key), dict)
            base[key] = {**base[key], **value} if both else value
        return base

    def _cluster_value(self, variable: str) -> Any:
        first, *others = (self._value(host, variable) for host in self._members["control_plane"])
        if any(other != first for other in others):
            self.errors.append(FieldError((variable,), "the control plane hosts have different values"))
        return first

    def _value(self, host: str, *names: str) -> Any:
        """Return the first of these variables that is set. A plain `{{ other }}` is the only supported template."""
        variables = self._variables_of(host)
        self._used.update(names)
        name = next((candidate for candidate in names if variables.get(candidate) is not None), "")
        value, seen = variables.get(name), {name}
        while isinstance(value, str) and (other := _REFERENCE.fullmatch(value)) and other[1] in variables.keys() - seen:
            value = variables[other[1]]
            seen.add(other[1])
        self._used |= seen
        if any(mark in str(text) for text in _scalars(value) for mark in ("{{", "{%", ENCRYPTED)):
            message = "templates and Ansible Vault values are not evaluated; write the value itself"
            self.errors.append(FieldError((name,), message))
            return None
        return value

    def _variables_of(self, host: str) -> dict[str, Any]:
        """Merge a host's variables in Ansible's order of precedence."""
        if host not in self._variables:
            groups = [name for name, group in self._groups.items() if name == "all" or host in group.hosts]
            groups.sort(key=lambda name: (self._groups[name].order, name))
            layers = [
                *(self._groups[name].variables for name in groups),
                *(self._read("group_vars", name) for name in groups),
                self._inventory.hosts[host],
                self._read("host_vars", host),
            ]
            self._variables[host] = {name: value for layer in layers for name, value in layer.items()}
        return self._variables[host]

    def _read(self, kind: str, name: str) -> Mapping[str, Any]:
        if (kind, name) not in self._files:
            self._files[kind, name], encrypted = read_variable_files(self._folder / kind, name, self._read_text)
            self._encrypted.update(encrypted)
        return self._files[kind, name]

    def _hosts_in(self, *groups: str) -> list[str]:
        known = self._inventory.groups
        return [host for name in groups if name in known for host in known[name].hosts]


def _scalars(value: Any) -> list[Any]:
    if isinstance(value, dict | list):
        return [scalar for item in (value.values() if isinstance(value, dict) else value) for scalar in _scalars(item)]
    return [value]


def _present(mapping: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in mapping.items() if value not in (None, {}, [])}


def _is_ipv4(value: Any) -> bool:
    return isinstance(value, str) and re.fullmatch(r"[0-9.]+", value) is not None


def _number(value: Any) -> Any:
    return int(value) if isinstance(value, str) and value.isdecimal() else value


def _boolean(value: Any) -> Any:
    words = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
    return words.get(str(value).lower(), value)


def _text(value: Any) -> Any:
    return str(value).lower() if isinstance(value, bool | int) else value
