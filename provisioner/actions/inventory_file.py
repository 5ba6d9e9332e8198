"""
Read inventory files: their text, the cluster name, and the paths of the files they reference.

inventory.load interprets the content, and transports.key_file checks the keys.
"""

import contextlib
import dataclasses
from dataclasses import dataclass
from pathlib import Path

from cluster import text_file
from inventory.errors import FieldError, InvalidInventoryError
from inventory.model import ClusterSpec, Provider
from inventory.yaml_tree import MAX_BYTES, parse
from provisioner.state import ClusterHome, ClusterRecord

DEFAULT_NAME = "dev"


@dataclass(frozen=True, slots=True)
class InventoryFile:
    """An inventory file's content. It is read only once, because it may be a pipe."""

    text: str
    source: str
    """The absolute path."""

    @property
    def name(self) -> str:
        """The cluster name in the file; empty if it is missing or the file is invalid."""
        document = parse(self.text)
        named = document.value.get("name") if isinstance(document.value, dict) and not document.faults else ""
        return named if isinstance(named, str) else ""

    @property
    def shown(self) -> str:
        return shown(self.source)


def read_inventory(path: Path) -> InventoryFile:
    """Read the file without parsing it. Raises InvalidInventoryError if it is unreadable or not text."""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise InvalidInventoryError(str(path), [FieldError((), f"cannot read the file: {error.strerror}")]) from error
    try:
        return InventoryFile(text_file.decode(data), str(path.absolute()))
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
    described = default.inventory if default is not None and default.provider == Provider.STATIC else ""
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
    folder = Path(source).parent

    def absolute(path: str) -> str:
        return str(folder.absolute() / Path(path).expanduser()) if path else ""

    ssh = [dataclasses.replace(host.ssh, key=absolute(host.ssh.key)) for host in spec.hosts]
    hosts = [dataclasses.replace(host, ssh=one) for host, one in zip(spec.hosts, ssh, strict=True)]
    logs = dataclasses.replace(spec.logs, credentials=absolute(spec.logs.credentials), ca=absolute(spec.logs.ca))
    spec = dataclasses.replace(spec, settings=dataclasses.replace(spec.settings, directory=str(folder.absolute())))
    return dataclasses.replace(spec, hosts=tuple(hosts), logs=logs, addons=tuple(map(absolute, spec.addons)))
