"""
The templates that start a release: the playbook site.yml and its roles. See decision 0029.

A release contains them as one file. Those before Hanse 0.3.0 have none.
"""

import functools
import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import playbooks
from cluster.stored_formats import TEMPLATES, Content
from cluster.version import version_numbers
from provisioner.state_files import read_stored, write_stored

PLAYBOOKS = Path(playbooks.__path__[0])
IN_RELEASE = "templates.json"


@dataclass(frozen=True, slots=True)
class Templates:
    files: Mapping[str, str]
    """The content of each file, by its path in Ansible's project directory."""

    @property
    def checksum(self) -> str:
        return hashlib.sha256(json.dumps(self.files, sort_keys=True).encode()).hexdigest()

    @classmethod
    def from_record(cls, record: Content) -> "Templates":
        return cls(dict(record["files"]))

    def write(self, path: Path) -> None:
        write_stored(path, TEMPLATES, {"files": self.files})


@functools.cache
def templates_in(directory: Path) -> Templates:
    """Return the templates in a directory such as `PLAYBOOKS`."""
    return Templates(_read(directory, "site.yml", "roles/*/*/*", "templates/*"))


@functools.cache
def certificates_only() -> Templates:
    """Return the templates for a release that has none. They leave every file alone but the certificates and keys."""
    playbook = (PLAYBOOKS / "certificates.yml").read_text("utf-8")
    return Templates({"site.yml": playbook, **_read(PLAYBOOKS, "roles/certificates/*/*", "templates/*")})


def lacks_templates(version: str) -> bool:
    """Return whether a release of this version of Hanse has no templates, so that no host can be given its files."""
    return bool(version) and version_numbers(version) < (0, 3)


@functools.cache
def project_files() -> dict[str, str]:
    """Return the rest of Ansible's project directory, which is the installed Hanse's for every release."""
    return _read(PLAYBOOKS, "ansible.cfg", "reset.yml", "*_plugins/*.py", "library/*.py")


def _read(directory: Path, *patterns: str) -> dict[str, str]:
    paths = sorted(path for pattern in patterns for path in directory.glob(pattern) if not path.name.startswith("."))
    return {path.relative_to(directory).as_posix(): path.read_text("utf-8") for path in paths}


def templates_file(directory: Path, digest: str) -> Path:
    """Return where the operator's machine keeps the templates of a release."""
    return directory / f"{digest}.templates"


def read_templates(path: Path) -> Templates | None:
    """Raise ProvisionError if the file is damaged, or if its templates need the variables of a newer Hanse."""
    next_step = "Delete the file, and import the release with `provision bundle import FILE`."
    return read_stored(path, TEMPLATES, Templates.from_record, next_step=next_step)
