"""Convert an Ansible inventory with kubespray's groups and variables to a Hanse inventory."""

import dataclasses
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from inventory import fields
from inventory.errors import FieldError, InvalidInventoryError
from inventory.field import Field
from inventory.sources.ansible_inventory import AnsibleInventory, Group, ReadText, read_ansible_inventory
from inventory.sources.ansible_variables import HostVariables
from inventory.sources.kubespray_ignored import ignored_variable_warnings
from inventory.sources.letter_case import with_canonical_case

ROLE_GROUPS = {
    "control_plane": ("kube_control_plane", "kube-master", "kube_master"),
    "etcd": ("etcd",),
    "node": ("kube_node", "kube-node"),
}
"""Role -> kubespray's group, followed by its former names."""

CLUSTER_GROUPS = ("k8s_cluster", "k8s-cluster")
"""The group of all masters and nodes, followed by its former name."""

_SETTINGS = {
    "kube_service_addresses": ("network", "service_cidr"),
    "kube_pods_subnet": ("network", "pod_cidr"),
    "kube_network_node_prefix": ("network", "node_mask_size"),
    "dns_domain": ("network", "domain"),
    "supplementary_addresses_in_ssl_keys": ("control_plane", "extra_names"),
}
_ADDRESS = ("ansible_ssh_host", "ansible_host")
_HOST_SETTINGS = [name for name in fields.HOST if name in fields.CLUSTER and name not in ("name", "groups")]
"""The fields that have the same meaning for the cluster and for a host."""


def convert(text: str, source: str, file: Path, read: ReadText) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Convert `file`, with its group_vars and host_vars, to a document and warnings. Raises InvalidInventoryError."""
    conversion = _Conversion(_with_implied_groups(read_ansible_inventory(text, source)), file, read)
    document = conversion.document()
    if conversion.errors:
        raise InvalidInventoryError(source, dict.fromkeys(conversion.errors))
    return document, conversion.warnings()


def _with_implied_groups(inventory: AnsibleInventory) -> AnsibleInventory:
    """Add the hosts to the groups that kubespray derives from other groups when it starts."""
    groups = dict(inventory.groups)
    implied = {names[0]: names for names in ROLE_GROUPS.values()}
    implied |= dict.fromkeys(CLUSTER_GROUPS, (*ROLE_GROUPS["control_plane"], *ROLE_GROUPS["node"]))
    for name, sources in implied.items():
        group = groups.get(name, Group((), {}, (1, 0)))
        groups[name] = dataclasses.replace(group, hosts=_hosts_in(inventory, name, *sources))
    return dataclasses.replace(inventory, groups=groups)


def _hosts_in(inventory: AnsibleInventory, *groups: str) -> tuple[str, ...]:
    known = inventory.groups
    return tuple(dict.fromkeys(host for name in groups if name in known for host in known[name].hosts))


class _Conversion:
    def __init__(self, inventory: AnsibleInventory, file: Path, read: ReadText) -> None:
        self.errors: list[FieldError] = []
        self._warnings = list(inventory.warnings)
        self._inventory = inventory
        self._variables = HostVariables(inventory, file, read, self.errors)
        self._members = {role: _hosts_in(inventory, *names) for role, names in ROLE_GROUPS.items()}
        members = {host for group in self._members.values() for host in group}
        self._hosts = [name for name in inventory.hosts if name in members]
        self._bastion = next(iter(_hosts_in(inventory, "bastion")), "bastion" if "bastion" in inventory.hosts else "")

    def document(self) -> dict[str, Any]:
        self.errors += self._group_errors()
        if self.errors:
            return {}
        document: dict[str, Any] = {}
        for variable, (section, field) in _SETTINGS.items():
            if (value := self._cluster_value(variable)) is not None:
                document.setdefault(section, {})[field] = _number(value)
        if isinstance(balancer := self._cluster_value("loadbalancer_apiserver"), dict):
            if str(balancer.get("port", 6443)) != "6443":
                self.errors.append(FieldError(("loadbalancer_apiserver", "port"), "only port 6443 is supported"))
            name = self._cluster_value("apiserver_loadbalancer_domain_name") or balancer.get("address")
            document.setdefault("control_plane", {})["load_balancer"] = name
        elif balancer:
            self._warnings.append("loadbalancer_apiserver has no effect, because it is not a mapping with an address")
        if (name := self._cluster_value("hanse_name")) is not None:
            document["name"] = name
        settings = {host: self._fields(host, "hanse", fields.CLUSTER) for host in self._hosts}
        shared = self._cluster_settings(settings)
        hosts = [self._host(name, _host_settings(settings[name], shared)) for name in self._hosts]
        return {**_merged(document, shared), "hosts": hosts}

    def warnings(self) -> tuple[str, ...]:
        unused, used = self._variables.unused(), self._variables.used()
        ignored = {name: values for name, values in unused.items() if name not in used}
        enabled = [name for name, values in ignored.items() if any(_boolean(value) for value in values.values())]
        return (
            *dict.fromkeys(self._warnings),
            *self._variables.warnings(),
            *self._overruled({name: values for name, values in unused.items() if name in used}),
            *ignored_variable_warnings(ignored, enabled),
        )

    def _overruled(self, unused: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
        """Report the values that were not read, of variables that were read for other hosts."""
        for name, values in sorted(unused.items()):
            applied = [self._variables.written(host, name) for host in self._hosts if host not in values]
            if hosts := [host for host, value in values.items() if value is not None and value not in applied]:
                master = self._members["control_plane"][0]
                advice = "" if master in values else "; the value of the control plane hosts applies"
                yield f"{name} has no effect where it is set for {', '.join(hosts)}{advice}"

    def _group_errors(self) -> Iterator[FieldError]:
        for role, members in self._members.items():
            group = ROLE_GROUPS[role][0]
            if not members:
                yield FieldError((), f"the group {group} is missing or has no hosts")
            for name in members:
                listed = self._inventory.groups[name].hosts if name in self._inventory.groups else ()
                if listed and name not in listed and not self._variables.value(name, *_ADDRESS, "ip"):
                    yield FieldError(
                        (),
                        f"{name} is a group, but the group {group} lists it as a host; list it under "
                        f"[{group}:children], or under `children` in YAML",
                    )

    def _host(self, name: str, settings: Mapping[str, Any]) -> dict[str, Any]:
        value = self._variables.value
        ssh = self._ssh(name)
        ssh["become"] = _boolean(value(name, "ansible_become"))
        if ssh["become"] is None and ssh["user"] not in (None, "root"):
            ssh["become"] = True  # kubespray always runs with --become
        if self._bastion:
            hop = self._ssh(self._bastion)
            user = hop["user"] or ssh["user"] or "root"
            ssh["bastion"] = f"{user}@{hop['address'] or self._bastion}:{hop['port'] or 22}"
            if hop["key"] not in (None, ssh["key"]):
                self._warnings.append(f"the key of {self._bastion} is not used; a bastion must accept the hosts' keys")
        address = value(name, "ip")
        if address is None and _is_ipv4(ssh["address"]) and not ssh["address"].startswith("127."):
            address, ssh["address"] = ssh["address"], None
        if address is not None and ssh["address"] is None and value(name, "ip") is not None:
            ssh["address"] = name  # Ansible connects to the inventory name
        host = {
            "name": name,
            "address": address,
            "roles": [role for role, members in self._members.items() if name in members],
            "ssh": _present(ssh),
            "labels": _labels(value(name, "node_labels")),
            "taints": _items(value(name, "node_taints")),
        }
        return _merged(_merged(settings, _present(host)), self._fields(name, "hanse_host", fields.HOST))

    def _ssh(self, host: str) -> dict[str, Any]:
        value = self._variables.value
        return {
            "address": value(host, *_ADDRESS),
            "user": value(host, "ansible_ssh_user", "ansible_user"),
            "port": _number(value(host, "ansible_ssh_port", "ansible_port")),
            "key": value(host, "ansible_ssh_private_key_file", "ansible_private_key_file"),
        }

    def _fields(self, host: str, variable: str, known: Mapping[str, Field]) -> dict[str, Any]:
        """Merge the values of a host and its groups key by key. Ansible would keep only the last one."""
        merged: dict[str, Any] = {}
        for value in self._variables.all_values(host, variable):
            if isinstance(value, dict):
                merged = _merged(merged, with_canonical_case(value, known))
            elif value is not None:
                self.errors.append(FieldError((variable,), "expected a mapping of inventory fields"))
        return merged

    def _cluster_settings(self, settings: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
        """Return what the hosts' values of `hanse` mean for the whole cluster."""
        shared = {}
        for name in dict.fromkeys(name for own in settings.values() for name in own):
            if name == "hosts":
                self.errors.append(FieldError(("hanse", name), "the groups list the hosts; use hanse_host for one"))
            elif name not in _HOST_SETTINGS:
                shared[name] = self._agreed({host: own[name] for host, own in settings.items() if name in own}, name)
            elif (common := _common([own.get(name) for own in settings.values()])) is not None:
                shared[name] = common
        return shared

    def _agreed(self, values: Mapping[str, Any], *path: str) -> Any:
        """Combine the values that hosts give to a field of the cluster, unless they contradict each other."""
        if all(isinstance(value, dict) for value in values.values()):
            return {
                key: self._agreed({host: value[key] for host, value in values.items() if key in value}, *path, str(key))
                for key in dict.fromkeys(key for value in values.values() for key in value)
            }
        first_host, first = next(iter(values.items()))
        if other := next((host for host, value in values.items() if value != first), ""):
            message = f"{first_host} and {other} have different values, but this field applies to the whole cluster"
            self.errors.append(FieldError(("hanse", *path), message))
        return first

    def _cluster_value(self, variable: str) -> Any:
        first, *others = (self._variables.value(host, variable) for host in self._members["control_plane"])
        if any(other != first for other in others):
            self.errors.append(FieldError((variable,), "the control plane hosts have different values"))
        return first


def _common(values: Sequence[Any]) -> Any:
    """Return the value, or the keys of the mappings, that all have in common; otherwise None."""
    first = values[0]
    if all(isinstance(value, dict) for value in values):
        return {key: item for key, item in first.items() if all(key in own and own[key] == item for own in values)}
    return first if all(value == first for value in values) else None


def _host_settings(own: Mapping[str, Any], shared: Mapping[str, Any]) -> dict[str, Any]:
    """Return the part of a host's `hanse` that the cluster's settings lack."""
    return {
        name: {key: item for key, item in value.items() if key not in shared[name]} if name in shared else value
        for name, value in own.items()
        if name in _HOST_SETTINGS and value != shared.get(name)
    }


def _merged(base: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Merge mappings at every depth, and `files` by path. Other values replace those of `base`."""
    merged = dict(base)
    for key, value in overrides.items():
        if isinstance(value, dict) and isinstance(base.get(key), dict):
            merged[key] = _merged(base[key], value)
        elif key == "files" and isinstance(value, list) and isinstance(base.get(key), list):
            paths = [file.get("path") for file in value if isinstance(file, dict)]
            kept = (file for file in base[key] if not isinstance(file, dict) or file.get("path") not in paths)
            merged[key] = [*kept, *value]
        else:
            merged[key] = value
    return merged


def _items(value: Any) -> Any:
    """Split a comma-separated list, which is how INI files usually give one."""
    return list(filter(None, (item.strip() for item in value.split(",")))) if isinstance(value, str) else value


def _labels(value: Any) -> Any:
    if isinstance(value, str) and all("=" in item for item in _items(value)):
        return dict(item.split("=", 1) for item in _items(value))
    return {key: _text(item) for key, item in value.items()} if isinstance(value, dict) else value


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
