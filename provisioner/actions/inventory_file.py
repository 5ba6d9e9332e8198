"""
Read inventory files: their text, the cluster name, and the paths of the files they reference.

inventory.load interprets the content, and transports.key_file checks the keys.
"""

import contextlib
import dataclasses
import json
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import text_file
from inventory.edits import edited
from inventory.errors import FieldError, InvalidInventoryError
from inventory.hidden_values import HIDDEN, with_secrets
from inventory.load import with_positions
from inventory.model import ClusterSpec, Provider, SshSettings
from inventory.sources import kubespray
from inventory.sources.ansible_files import unread_in_directory
from inventory.sources.ansible_inventory import inventory_file_in, is_ansible_inventory, is_dynamic_inventory
from inventory.sources.letter_case import with_canonical_case
from inventory.yaml_tree import MAX_BYTES, Document, parse
from provisioner.state import ClusterHome, ClusterRecord

DEFAULT_NAME = "dev"
GENERATED = "# Generated from the inventory file.\n"
_HOST_NOTE = " (host "
SSH_USER, SSH_KEY = "HANSE_SSH_USER", "HANSE_SSH_KEY"


@dataclass(frozen=True, slots=True)
class InventoryFile:
    """An inventory file's content. It is read only once, because it may be a pipe."""

    text: str
    source: str
    """The absolute path."""
    original: str = ""
    """What the operator wrote, if `text` was generated from a Hanse inventory."""
    warnings: tuple[str, ...] = ()

    def rewritten(self, document: Mapping[str, Any]) -> "InventoryFile":
        """Return the inventory with this content. Errors still refer to the lines of the original."""
        original = self.original if self.text.startswith(GENERATED) else self.text
        return dataclasses.replace(self, text=GENERATED + _dump(document), original=original)

    @property
    def name(self) -> str:
        """The cluster name in the file; empty if it is missing or the file is invalid."""
        document = parse(self.text)
        named = document.value.get("name") if isinstance(document.value, dict) and not document.faults else ""
        return named if isinstance(named, str) else ""

    @property
    def shown(self) -> str:
        return shown(self.source)


def read_inventory(path: Path | InventoryFile) -> InventoryFile:
    """
    Read the file without validating it, and convert it if it is an Ansible inventory. Return a file that was already
    read as it is. Raises InvalidInventoryError.
    """
    if isinstance(path, InventoryFile):
        return path
    chosen = inventory_file_in(path) if path.is_dir() else path
    file = InventoryFile(_read_text(chosen), str(chosen.absolute()))
    if is_dynamic_inventory(file.text):
        command = "ansible-inventory --inventory SOURCE --list --yaml --output hosts.yaml"
        message = f"Hanse reads a dynamic inventory only as saved YAML; run `{command}`, and pass hosts.yaml"
        raise InvalidInventoryError(file.shown, [FieldError((), message)])
    if path.is_dir():
        file = dataclasses.replace(file, warnings=unread_in_directory(Path(file.source), file.text, _read_text))
    if is_ansible_inventory(file.text):
        converted, warnings = kubespray.convert(file.text, file.shown, Path(file.source), _read_text)
        text = GENERATED + _dump(with_canonical_case(converted))
        return InventoryFile(text, file.source, warnings=(*file.warnings, *warnings))
    document = parse(file.text)
    canonical = with_canonical_case(document.value)
    return file if document.faults or canonical == document.value else file.rewritten(canonical)


@contextlib.contextmanager
def located_errors(text: str, original: str = "") -> Iterator[None]:
    """Make errors in a generated inventory refer to the original's lines, or else to host names."""
    try:
        yield
    except InvalidInventoryError as error:
        if not text.startswith(GENERATED) or error.source == "command line":
            raise
        document: Any = parse(text).value
        marks = {_lower(path): mark for path, mark in parse(original).marks.items()} if original else {}
        faults = []
        for fault in error.faults:
            line, column = Document(marks=marks).place(_lower(fault.path)) if original else (0, 0)
            message = fault.message.partition(_HOST_NOTE)[0]
            if not original and fault.path[:1] == ("hosts",) and len(fault.path) > 1:
                host = document["hosts"][fault.path[1]]
                message += f"{_HOST_NOTE}{host.get('name')})" if isinstance(host, dict) else ""
            faults.append(FieldError(fault.path, message, line, column))
        raise InvalidInventoryError(error.source, faults) from None


def values_of(text: str) -> dict[str, Any]:
    """Return the keys of an inventory without validating them; none if it is not a mapping."""
    value = parse(text).value
    return value if isinstance(value, dict) else {}


def with_stored_secrets(file: InventoryFile, known: ClusterRecord | None) -> InventoryFile:
    """Put back the values that `provision inventory` hid. Raises InvalidInventoryError."""
    if HIDDEN not in file.text or (parsed := parse(file.text)).faults or not isinstance(parsed.value, dict):
        return file
    document, errors = with_secrets(parsed.value, edited(values_of(known.inventory), known.edits) if known else {})
    if errors:
        with located_errors(file.text, file.original):
            raise InvalidInventoryError(file.shown, with_positions(errors, parsed))
    return file.rewritten(document)


def with_own_login(ssh: SshSettings) -> SshSettings:
    """Apply $HANSE_SSH_USER and $HANSE_SSH_KEY, for operators who log in differently than the inventory says."""
    user, key = os.environ.get(SSH_USER) or ssh.user, os.environ.get(SSH_KEY)
    become = ssh.become if user == ssh.user else user != "root"
    return dataclasses.replace(
        ssh, user=user, become=become, key=str(Path(key).expanduser().absolute()) if key else ssh.key
    )


def _lower(path: tuple[str | int, ...]) -> tuple[str | int, ...]:
    return tuple(part.lower() if isinstance(part, str) else part for part in path)


def _dump(document: Mapping[str, Any]) -> str:
    # JSON is YAML without aliases, whose number the parser limits.
    return json.dumps(document, indent=1, ensure_ascii=False, default=str) + "\n"


def _read_text(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise InvalidInventoryError(str(path), [FieldError((), f"cannot read the file: {error.strerror}")]) from error
    if len(data) > MAX_BYTES:
        raise InvalidInventoryError(str(path), [FieldError((), f"the file has more than {MAX_BYTES} bytes")])
    try:
        return text_file.decode(data)
    except text_file.TextError as error:
        raise InvalidInventoryError(str(path), [FieldError((), error.why, error.line, 1)]) from error


def shown(source: str) -> str:
    """Return a path for display, relative to the current directory if possible."""
    with contextlib.suppress(ValueError, OSError):
        return str(Path(source).relative_to(Path.cwd()))
    return source


def choose_name(typed: str, in_file: str, default: ClusterRecord | None) -> tuple[str, str]:
    """
    Return the cluster name and a notice for the operator. Pure.

    Args:
        typed: The name on the command line, or "".
        in_file: The name in the inventory, or "".
        default: The record of the cluster named DEFAULT_NAME, if it exists.
    """
    if typed:
        differs = in_file and in_file != typed
        return (
            typed,
            f"the inventory names the cluster {in_file}; using {typed} from the command line" if differs else "",
        )
    if in_file in ("", DEFAULT_NAME):
        return DEFAULT_NAME, ""
    described = default.inventory if default is not None and not Provider(default.provider).makes_machines else ""
    if InventoryFile(described, "").name == in_file:
        # Created when inventory names were ignored. Using the name now would create a second cluster on the same hosts.
        return (
            DEFAULT_NAME,
            f"this inventory's cluster already exists as {DEFAULT_NAME}, although the file names it {in_file}",
        )
    return in_file, ""


def home_for(home: Path, typed: str, inventory: InventoryFile | None, kind: str) -> tuple[ClusterHome, str]:
    """Return the state directory under $HANSE_HOME for the name from `choose_name`, and the notice."""
    default = ClusterHome(home, DEFAULT_NAME, kind=kind)
    in_file = inventory.name if inventory else ""
    name, message = choose_name(typed, in_file, default.read_record() if in_file and not typed else None)
    return ClusterHome(home, name, kind=kind), f"{inventory.shown}: {message}" if inventory and message else ""


def with_absolute_paths(spec: ClusterSpec, source: str) -> ClusterSpec:
    """Resolve paths relative to the inventory file, so that they do not depend on the current directory."""
    folder = Path(source).parent / Path(spec.settings.directory).expanduser()

    def absolute(path: str) -> str:
        return str(folder.absolute() / Path(path).expanduser()) if path else ""

    ssh = [with_own_login(dataclasses.replace(host.ssh, key=absolute(host.ssh.key))) for host in spec.hosts]
    if not spec.provider.makes_machines:
        hosts = tuple(dataclasses.replace(host, ssh=login) for host, login in zip(spec.hosts, ssh, strict=True))
        spec = dataclasses.replace(spec, hosts=hosts)
    spec = dataclasses.replace(spec, hooks={hook: tuple(map(absolute, paths)) for hook, paths in spec.hooks.items()})
    logs = dataclasses.replace(spec.logs, credentials=absolute(spec.logs.credentials), ca=absolute(spec.logs.ca))
    spec = dataclasses.replace(spec, settings=dataclasses.replace(spec.settings, directory=str(folder.absolute())))
    return dataclasses.replace(spec, logs=logs, addons=tuple(map(absolute, spec.addons)))
