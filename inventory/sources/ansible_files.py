"""Find and read the files of an Ansible inventory's directory, and name those that are not read."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from inventory.errors import InvalidInventoryError
from inventory.sources.ansible_inventory import (
    ENCRYPTED,
    ReadText,
    duplicate_keys,
    is_ansible_inventory,
    is_dynamic_inventory,
    load_variables,
)

_KINDS = ("group_vars", "host_vars")
_VARIABLE_SUFFIXES = ("", ".yml", ".yaml", ".json")
"""In the order in which Ansible looks for them."""


class VariableFiles:
    """The directories group_vars and host_vars."""

    def __init__(self, folder: Path, read: ReadText) -> None:
        self._folder, self._read_text = folder, read
        self._entries = {kind: _children(folder / kind) for kind in _KINDS}
        self._by_name = {(kind, path.name.lower()): path for kind in _KINDS for path in self._entries[kind]}
        self._layers: dict[tuple[str, str], list[Mapping[str, Any]]] = {}
        self._chosen: set[Path] = set()
        self._warnings: list[str] = []

    def layers(self, kind: str, name: str) -> list[Mapping[str, Any]]:
        """Return the variables in each file of a group or host, by rising precedence. Raises InvalidInventoryError."""
        if (kind, name) not in self._layers:
            candidates = [self._by_name.get((kind, name + suffix)) for suffix in _VARIABLE_SUFFIXES]
            entry = next(filter(None, candidates), None)
            self._chosen.update(filter(None, [entry]))
            self._layers[kind, name] = [self._read(path) for path in self._files(entry)] if entry else []
        return self._layers[kind, name]

    def warnings(self) -> list[str]:
        """Describe what was not read. Call this after `layers` for all hosts of the cluster and their groups."""
        messages = list(self._warnings)
        for kind, entries in self._entries.items():
            if (self._folder / kind).is_file():
                messages.append(f"{kind} was not read, because it is not a directory")
            unknown = []
            for path in (path for path in entries if path not in self._chosen):
                if (kind, path.name.lower()) in self._layers or (kind, path.stem.lower()) in self._layers:
                    messages.append(
                        f"{self._shown(path)} was not read; Ansible reads only the first of NAME, NAME.yml, NAME.yaml "
                        "and NAME.json"
                    )
                else:
                    unknown.append(self._shown(path))
            if unknown:
                messages.append(f"these files apply to no host of the cluster and were not read: {', '.join(unknown)}")
        return messages

    def _files(self, path: Path) -> Iterator[Path]:
        if not path.is_dir():
            yield path
            return
        for child in _children(path):
            if child.suffix.lower() in (("",) if child.is_dir() else _VARIABLE_SUFFIXES):
                yield from self._files(child)
            else:
                self._warnings.append(f"{self._shown(child)} was not read, because of its extension {child.suffix}")

    def _read(self, path: Path) -> Mapping[str, Any]:
        text = self._read_text(path)
        if text.startswith(ENCRYPTED):
            self._warnings.append(f"{path} is encrypted with Ansible Vault and was not read")
            return {}
        self._warnings += [f"{self._shown(path)}: {message}" for message in duplicate_keys(text)]
        return load_variables(text, str(path))

    def _shown(self, path: Path) -> str:
        return str(path.relative_to(self._folder))


def unread_in_directory(chosen: Path, text: str, read: ReadText) -> tuple[str, ...]:
    """Return warnings about what Ansible would read in the directory of the file `chosen`, but Hanse does not."""
    folder = chosen.parent
    if not is_ansible_inventory(text):
        kinds = [kind for kind in _KINDS if (folder / kind).exists()]
        return tuple(f"{kind} was not read, because {chosen.name} is not an Ansible inventory" for kind in kinds)
    entries = [path for path in _children(folder) if path.name not in _KINDS and path != chosen]
    files = [file for entry in entries for file in (_children(entry) if entry.is_dir() else [entry])]
    return tuple(
        f"{file.relative_to(folder)} was not read; to combine several inventories, pass the output of "
        "`ansible-inventory --list --yaml`"
        for file in files
        if _is_inventory_source(file, read)
    )


def _is_inventory_source(path: Path, read: ReadText) -> bool:
    """Return whether a file is an inventory, an inventory script or the configuration of an inventory plugin."""
    if not path.is_file() or path.suffix.lower() not in (*_VARIABLE_SUFFIXES, ".ini", ".py", ".sh"):
        return False
    try:
        text = read(path)
    except InvalidInventoryError:
        return False  # a binary file, or one that Ansible could not read either
    return is_dynamic_inventory(text) or (not text.startswith("#!") and is_ansible_inventory(text))


def _children(folder: Path) -> list[Path]:
    """Return the entries of a directory, without the hidden files and editors' backups that Ansible skips."""
    entries = sorted(folder.iterdir()) if folder.is_dir() else []
    return [path for path in entries if not path.name.startswith(".") and not path.name.endswith("~")]
