"""
Read an Ansible inventory in INI or YAML, and files of variables.

Group, host and variable names are converted to lower case. Values stay as written: templates are not evaluated.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from inventory.errors import FieldError, InvalidInventoryError
from inventory.sources.ansible_parser import MAX_SECONDS
from inventory.yaml_tree import parse

Variables = Mapping[str, Any]
ReadText = Callable[[Path], str]
"""Reads and decodes a file. Raises InvalidInventoryError."""

ENCRYPTED = "$ANSIBLE_VAULT"
UNSAFE = "__ansible_unsafe"
"""The only key of a mapping that stands for an `!unsafe` value, as in Ansible's JSON."""
_PARSER = Path(__file__).with_name("ansible_parser.py")
_SECTION = re.compile(r"\s*\[([^\]:\s]+)(?::(\w+))?\]\s*([#;].*)?")
_GROUP_KEYS = {"hosts", "children", "vars"}
_WITH_OWN_NAMES = ("pools", "groups", "registries", "runtimes")
_FILE_NAMES = tuple(stem + suffix for stem in ("inventory", "hosts") for suffix in ("", ".ini", ".yml", ".yaml"))


@dataclass(frozen=True, slots=True)
class Group:
    hosts: tuple[str, ...]
    """Includes the hosts of child groups."""
    variables: Variables
    order: tuple[int, int]
    """Depth and priority. Variables of later groups take precedence."""


@dataclass(frozen=True, slots=True)
class AnsibleInventory:
    groups: Mapping[str, Group]
    hosts: Mapping[str, Variables]
    warnings: tuple[str, ...] = ()


def inventory_file_in(folder: Path) -> Path:
    """Return the inventory file in a directory. Raises InvalidInventoryError unless there is exactly one."""
    files = [folder / name for name in _FILE_NAMES if (folder / name).is_file()]
    if len(files) != 1:
        contents = " and ".join(path.name for path in files) or "no file such as inventory.ini or hosts.yaml"
        raise _invalid(
            str(folder), f"cannot read the file: it is a directory that contains {contents}; specify one file"
        )
    return files[0]


def is_ansible_inventory(text: str) -> bool:
    """Return whether the text is an Ansible inventory rather than a Hanse inventory."""
    document = parse(text).value
    if not isinstance(document, dict):
        return any(_SECTION.fullmatch(line) for line in text.splitlines())
    # Hanse's own `hosts` is a list. Its sections have none of these keys, except where users choose the names.
    sections = {key.lower(): value for key, value in document.items() if key.lower() not in _WITH_OWN_NAMES}
    return "hosts" not in sections and any(
        isinstance(group, dict) and _GROUP_KEYS & {key.lower() for key in group} for group in sections.values()
    )


def is_dynamic_inventory(text: str) -> bool:
    """Return whether the text is an inventory script, the JSON that one prints, or a plugin's configuration."""
    document = parse(text).value
    if not isinstance(document, dict):
        return text.startswith("#!") and "--list" in text
    return isinstance(document.get("plugin"), str) or "_meta" in document


def read_ansible_inventory(text: str, source: str) -> AnsibleInventory:
    """Raises InvalidInventoryError."""
    is_yaml = isinstance(parse(text).value, dict)
    request = {"yaml": _lower_groups(_load_yaml(text, source))} if is_yaml else {"ini": _lower_ini(text)}
    with tempfile.TemporaryDirectory() as empty:
        # Ignore the operator's Ansible configuration and plugins.
        config = Path(empty, "ansible.cfg")
        config.touch()
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
        environment |= {"ANSIBLE_CONFIG": str(config), "ANSIBLE_HOME": empty, "ANSIBLE_LOCAL_TEMP": empty}
        done = subprocess.run(
            [sys.executable, "-P", str(_PARSER)],
            input=json.dumps(request, default=str).encode(),
            capture_output=True,
            env=environment,
            check=False,
        )
    warnings = done.stderr.decode(errors="replace").strip()
    if done.returncode == -signal.SIGXCPU:
        raise _invalid(source, f"the groups are too complex: Ansible needs more than {MAX_SECONDS} s to read them")
    if done.returncode:
        raise _invalid(source, f"Ansible cannot parse the inventory: {warnings.rpartition(chr(10))[2]}")
    result = json.loads(done.stdout)
    if "error" in result:
        raise _invalid(source, _without_values(result["error"]), result["line"])
    if skipped := re.search(r"Skipping .*", warnings):  # Ansible would continue without these hosts
        raise _invalid(source, f"invalid group: {skipped[0].removeprefix('Skipping ')}")
    for name, group in result["groups"].items():
        # Ansible reads `vars` that are a string as the name of a variable.
        if invalid := [variable.partition(":")[0] for variable in group["vars"] if ":" in variable]:
            raise _invalid(source, f"the variable {invalid[0]} of group {name} needs a plain space after its colon")
    groups = {
        name: Group(tuple(group["hosts"]), _lower_keys(group["vars"]), tuple(group["order"]))
        for name, group in result["groups"].items()
    }
    hosts = {name: _lower_keys(variables) for name, variables in result["hosts"].items()}
    return AnsibleInventory(groups, hosts, tuple(duplicate_keys(text) if is_yaml else ()))


def load_variables(text: str, source: str) -> dict[str, Any]:
    """Parse a file of group_vars or host_vars. Raises InvalidInventoryError."""
    return _lower_keys(_load_yaml(text, source))


def duplicate_keys(text: str) -> list[str]:
    """Return a warning for each key that a YAML document sets twice."""
    return [
        f"line {fault.line} sets {fault.path[-1]} again, so its earlier value has no effect"
        for fault in parse(text).faults
        if fault.message == "duplicate key"
    ]


class _Loader(yaml.SafeLoader):
    """Also reads Ansible's tags."""


def _construct_unsafe(loader: _Loader, node: yaml.Node) -> dict[str, Any]:
    if isinstance(node, yaml.MappingNode):
        return {UNSAFE: loader.construct_mapping(node, deep=True)}
    return {UNSAFE: loader.construct_sequence(node, deep=True) if isinstance(node, yaml.SequenceNode) else node.value}


_Loader.add_constructor("!vault", lambda loader, node: str(node.value))
_Loader.add_constructor("!unsafe", _construct_unsafe)


def _load_yaml(text: str, source: str) -> dict[Any, Any]:
    checked = parse(text)  # enforces the limits on size, depth and aliases
    if checked.value is None and (
        faults := [fault for fault in checked.faults if fault.message != "the file is empty"]
    ):
        raise InvalidInventoryError(source, faults)
    try:
        document = yaml.load(text, _Loader)  # noqa: S506 - a SafeLoader
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 0
        raise _invalid(source, f"invalid YAML: {error.problem}", line) from error
    except ValueError as error:
        raise _invalid(source, f"invalid YAML: {error}") from error
    if not isinstance(document, dict | None):
        raise _invalid(source, "expected a mapping of variables")
    return document or {}


def _lower_keys(mapping: Mapping[Any, Any]) -> dict[str, Any]:
    """A second spelling of a name stays as it is, so that it is reported instead of replacing the first."""
    lowered: dict[str, Any] = {}
    for key, value in mapping.items():
        name = str(key).lower()
        lowered[str(key) if name in lowered or name in mapping else name] = value
    return lowered


def _lower_groups(groups: Any) -> Any:
    """Convert the names of groups and hosts. Malformed parts are left for Ansible to report."""
    if not isinstance(groups, dict):
        return groups
    lowered = {
        name: _lower_keys(content) if isinstance(content, dict) else content
        for name, content in _lower_keys(groups).items()
    }
    for group in (content for content in lowered.values() if isinstance(content, dict)):
        if "children" in group:
            group["children"] = _lower_groups(group["children"])
        if isinstance(group.get("hosts"), dict):
            group["hosts"] = _lower_keys(group["hosts"])
    return lowered


def _lower_ini(text: str) -> str:
    lines, in_variables = [], False
    for line in text.splitlines():
        if section := _SECTION.fullmatch(line):
            in_variables = (section[2] or "").lower() == "vars"
            lines.append(line[: line.index("]") + 1].lower())
        elif in_variables:  # Ansible would make a comment after an unquoted value part of it
            lines.append(re.sub(r"^([^\"'#;]*)\s[#;].*", r"\1", line))
        else:
            lines.append(re.sub(r"\S+", lambda name: name[0].lower(), line, count=1))
    return "\n".join(lines)


def _without_values(message: str) -> str:
    """Ansible quotes the whole line, which may contain a password."""
    message = re.sub(r"^Error parsing host definition '.*': ", "invalid host definition: ", message)
    return re.sub(r"^(Expected key=value.*?), got: .*", r"\1", message)


def _invalid(source: str, message: str, line: int = 0) -> InvalidInventoryError:
    return InvalidInventoryError(source, [FieldError((), message, line, 1 if line else 0)])
