"""The variables of each host in an Ansible inventory, with a record of those that were never asked for."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from inventory.errors import FieldError
from inventory.sources.ansible_files import VariableFiles
from inventory.sources.ansible_inventory import UNSAFE, AnsibleInventory, ReadText
from inventory.sources.ansible_templates import Expansion, TemplateError


class HostVariables:
    """Methods raise InvalidInventoryError for a file that cannot be read, and add invalid values to `errors`."""

    def __init__(self, inventory: AnsibleInventory, file: Path, read: ReadText, errors: list[FieldError]) -> None:
        self._inventory, self._file, self._errors = inventory, file, errors
        self._files = VariableFiles(file.parent, read)
        self._groups = sorted(inventory.groups, key=lambda name: (inventory.groups[name].order, name))
        self._members = {name: set(group.hosts) for name, group in inventory.groups.items()}
        self._layers: dict[str, list[Mapping[str, Any]]] = {}
        self._variables: dict[str, dict[str, Any]] = {}
        self._used: dict[str, set[str]] = {}

    def value(self, host: str, *names: str) -> Any:
        """Return the value of the first of these variables that is set, or None."""
        variables = self._of(host)
        self._used[host].update(names)
        name = next((candidate for candidate in names if variables.get(candidate) is not None), "")
        return self._expanded(host, name, variables) if name else None

    def all_values(self, host: str, name: str) -> list[Any]:
        """Return each value that is given for the variable, by rising precedence."""
        variables = self._of(host)
        self._used[host].add(name)
        layers = (layer for layer in self._layers[host] if layer.get(name) is not None)
        return [self._expanded(host, name, {**variables, name: layer[name]}) for layer in layers]

    def unused(self) -> dict[str, dict[str, Any]]:
        """Return variable -> host -> value as written, for the hosts whose value was not asked for."""
        unused: dict[str, dict[str, Any]] = {}
        for host, variables in self._variables.items():
            for name in variables.keys() - self._used[host]:
                unused.setdefault(name, {})[host] = variables[name]
        return unused

    def used(self) -> set[str]:
        """Return the variables that were asked for, for any host."""
        return set().union(*self._used.values())

    def written(self, host: str, name: str) -> Any:
        """Return a value without expanding it, and without counting it as used."""
        return self._of(host).get(name)

    def warnings(self) -> list[str]:
        """Describe the hosts, groups and files from which nothing was asked for."""
        messages = self._files.warnings()
        if hosts := [host for host in self._inventory.hosts if host not in self._variables]:
            messages.append(f"these hosts are in none of the cluster's groups and are ignored: {', '.join(hosts)}")
        applied = {group for host in self._variables for group in self._groups_of(host)}
        if groups := [name for name in self._groups if self._inventory.groups[name].variables and name not in applied]:
            messages.append(f"the variables of these groups apply to no host of the cluster: {', '.join(groups)}")
        return messages

    def _groups_of(self, host: str) -> Collection[str]:
        return [name for name in self._groups if name == "all" or host in self._members[name]]

    def _of(self, host: str) -> dict[str, Any]:
        """Merge a host's variables in Ansible's order of precedence."""
        if host not in self._variables:
            groups = self._groups_of(host)
            self._layers[host] = [
                *(self._inventory.groups[name].variables for name in groups),
                *(layer for name in groups for layer in self._files.layers("group_vars", name)),
                self._inventory.hosts[host],
                *self._files.layers("host_vars", host),
            ]
            special = {
                "inventory_hostname": host,
                "inventory_hostname_short": host.partition(".")[0],
                "inventory_dir": {UNSAFE: str(self._file.parent)},
                "inventory_file": {UNSAFE: str(self._file)},
            }
            self._variables[host] = {name: value for layer in self._layers[host] for name, value in layer.items()}
            self._variables[host] |= special
            self._used[host] = set(special)
        return self._variables[host]

    def _expanded(self, host: str, name: str, variables: Mapping[str, Any]) -> Any:
        expansion = Expansion(variables)
        try:
            value = expansion.variable(name)
        except TemplateError as error:
            self._errors.append(FieldError((name,), str(error)))
            return None
        self._used[host] |= expansion.names
        return value
