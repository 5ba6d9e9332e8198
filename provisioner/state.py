"""
Where the operator's side keeps what it must remember: `$HANSE_HOME`, one folder a cluster.

    format.json                  how this folder is laid out; each file below says its own format
    cache/                       bundles and the local machines' base image; may be deleted at any time
    clusters/NAME/cluster.json   what was asked for, so that status, verify and destroy need no arguments
    clusters/NAME/pki/           CA keys and certificates, 0600 in a 0700 folder
    clusters/NAME/files/         the operator's files that go to hosts, as they were read last
    clusters/NAME/known_hosts    pinned host keys
    clusters/NAME/kubeconfig     the operator's way in
    clusters/NAME/releases/      unpacked releases that local machines share
    clusters/NAME/journal        what was made on this machine
    clusters/NAME/ledger         what was done, when and by whom
    clusters/NAME/snapshots/     sealed snapshots of etcd
    clusters/NAME/lock           held by the one run that changes the cluster
    federation-hosts/NAME/       the same of a federation's control plane; federations/ is another program's
"""

import contextlib
import fcntl
import os
import re
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import click

from cluster import stored_formats
from cluster.cli_support import home_layout
from cluster.cli_support.operator_files import state_folder
from inventory.model import LogSettings, ZoneSettings
from inventory.sources.cloud import CloudSettings, GivenNetwork
from provisioner.errors import ProvisionError
from provisioner.remove_tree import remove_tree
from provisioner.state_files import read_stored, write_stored

CLUSTER, FEDERATION = "cluster", "federation"
_HALF_WRITTEN = re.compile(r"\..+\.[a-z0-9_]{8}")
"""Names that `write_atomically` and `tempfile` give."""
_OF_SNAPSHOTS = ("snapshots", "pki", "highest-revision")
"""What a snapshot needs to be of use again."""
_FOLDERS = {CLUSTER: "clusters", FEDERATION: home_layout.FEDERATION_HOSTS}


class LockedError(ProvisionError):
    """Somebody else changes this cluster. Remedy: wait for them."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterRecord:
    """What was asked for. `inventory` is the text of the file of a static cluster."""

    provider: str
    nodes: int = 0
    masters: int | None = None
    etcd_members: int | None = None
    subnet: str = ""
    service_cidr: str = ""
    pod_cidr: str = ""
    """What the command line said of the networks of local machines' cluster; empty: the default ones."""
    inventory: str = ""
    inventory_name: str = ""
    dns_zone: str = ""
    """Of a federation."""
    served: ZoneSettings = field(default_factory=ZoneSettings)
    """Who serves that zone."""
    region: str = ""
    zone: str = ""
    """Where local machines claim to be."""
    cloud: CloudSettings | None = None
    """Where the machines of a cloud are, and what they are."""
    release: str = ""
    """Digest of an imported release that it is made with; empty for what was installed here then."""
    logs: LogSettings = field(default_factory=LogSettings)
    """What the command line said of a receiver of logs."""
    addons: tuple[str, ...] = ()
    """Files of manifests that the command line named, or folders of them."""
    absent: tuple[str, ...] = ()
    """Hosts that left: named by the description, and no part of the cluster any more."""
    roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Host name -> its roles, once hosts came or went; where they differ from the description's, these hold."""
    ingress: bool = False
    """Its nodes serve Ingresses."""
    quorum_formed: bool = False
    """Its members of etcd have been one."""
    monitoring: bool | None = None
    """Whether it has a Prometheus, where the command line has said so; None: as the inventory says."""
    destroying: bool = False
    """A destroy has begun. Half a quorum is no cluster, so only another destroy may follow."""


class ClusterHome:
    """The folder of one cluster, or of one federation's hosts. Nothing is made until something is written."""

    def __init__(self, home: Path, name: str, *, kind: str = CLUSTER) -> None:
        self.name = name
        self.kind = kind
        self._home = home
        self.cache = home / "cache"
        self.path = home / _FOLDERS[kind] / name
        self._remains = self.path.with_name(f".{name}.removed")
        self._put_aside = self.path.with_name(f".{name}.kept")
        self.pki = self.path / "pki"
        self.files = self.path / "files"
        self.known_hosts = self.path / "known_hosts"
        self.ssh_key = self.path / "ssh" / "id_ed25519"
        self.kubeconfig = self.path / "kubeconfig"
        self.journal = self.path / "journal"
        self.ledger = self.path / "ledger"
        self.snapshots = self.path / "snapshots"
        self.machines = self.path / "machines"
        self.releases = self.path / "releases"
        self._record = self.path / "cluster.json"

    def command(self, verb: str) -> str:
        """As the operator types it: `provision upgrade dev`, `provision federation upgrade prod`."""
        return f"provision {'federation ' if self.kind == FEDERATION else ''}{verb} {self.name}"

    @property
    def converging(self) -> str:
        """The command that brings back what differs, and ends what was begun."""
        return f"provision {'federation init' if self.kind == FEDERATION else 'cluster'} {self.name}"

    def worked_on_by(self) -> str:
        """`12345 (provision upgrade)` while a run holds the lock; empty else, and where the kernel does not tell."""
        try:
            inode = str((self.path / "lock").stat().st_ino)
            held = any(f":{inode} " in line for line in Path("/proc/locks").read_text().splitlines())
            return (self.path / "lock").read_text().strip() if held else ""
        except OSError:
            return ""

    def read_record(self) -> ClusterRecord | None:
        """None when the cluster was never made here."""
        self._check_layout()
        return read_stored(
            self._record, stored_formats.CLUSTER, record_of, next_step="Restore the file or destroy the cluster."
        )

    def subnets_of_others(self) -> list[str]:
        """Of local machines whose records lie beside this one, running or not."""
        records = [
            record
            for kind in _FOLDERS
            for name in cluster_names(self._home, kind)
            if (other := ClusterHome(self._home, name, kind=kind)).path != self.path
            and (record := other.read_record()) is not None
        ]
        return [record.subnet for record in records if record.subnet]

    def write_record(self, record: ClusterRecord) -> None:
        self.make()
        write_stored(self._record, stored_formats.CLUSTER, asdict(record))

    def make(self) -> None:
        """The folder, closed to others: it will hold CA keys."""
        self._check_layout()
        home_layout.mark_layout(self._home)
        self.path.mkdir(parents=True, exist_ok=True)
        self.path.chmod(0o700)

    def _check_layout(self) -> None:
        """Raises NewerVersionError before anything in there is taken for what it is not."""
        read_stored(self._home / home_layout.FILE, stored_formats.HOME, dict, next_step=home_layout.CURE)

    def remove(self, *, snapshots: bool = True) -> None:
        """
        In one step: whoever is killed while files are deleted leaves no half of a cluster, only `remains`.

        Args:
            snapshots: These too. Else they stay, if there are any, with the keys that open them and what they hold: a
                cluster of the same name takes them up.
        """
        self.remove_remains()
        if not self.path.exists():
            return
        if not snapshots and self.has_snapshots():
            self._put_aside.mkdir(mode=0o700, exist_ok=True)
            for name in _OF_SNAPSHOTS:
                with contextlib.suppress(FileNotFoundError):
                    (self.path / name).rename(self._put_aside / name)
        self.path.rename(self._remains)
        self.remove_remains()

    def has_snapshots(self) -> bool:
        """Here, or put aside by a removal that was cut off."""
        return any(any((place / self.snapshots.name).glob("*")) for place in (self.path, self._put_aside))

    def remove_remains(self) -> bool:
        """Of a removal that was cut off. Returns whether there were any."""
        there = self._remains.exists()
        if not self.path.exists() and self._put_aside.exists():
            shutil.rmtree(self._put_aside / self.pki.name / "hosts", ignore_errors=True)
            self._put_aside.rename(self.path)
        if there:
            remove_tree(self._remains)
        return there

    def forget_host(self, host: str) -> None:
        """Its keys and certificates: nobody needs them any more."""
        keys = self.pki / "hosts" / host
        if keys.exists():
            shutil.rmtree(keys)

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Held by whoever changes the cluster; the kernel drops it when its holder dies. Raises LockedError."""
        self.make()
        with (self.path / "lock").open("a+") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                file.seek(0)
                holder = file.read().strip() or "unknown"
                raise LockedError(
                    f"{self.kind} {self.name} is being changed by another run",
                    why=f"process {holder} holds {file.name}",
                    next_step="Wait until it ends, then run again.",
                ) from error
            file.truncate(0)
            file.write(f"{os.getpid()}{_verb()}")
            file.flush()
            self._remove_half_written()
            yield

    def _remove_half_written(self) -> None:
        """What killed runs left beside the files that they wrote: keys, among others. Whoever holds the lock writes."""
        for folder, folders, files in os.walk(self.path):
            if Path(folder) == self.path:
                folders[:] = [name for name in folders if name not in (self.machines.name, self.releases.name)]
            for name in files:
                if _HALF_WRITTEN.fullmatch(name):
                    Path(folder, name).unlink(missing_ok=True)


def _verb() -> str:
    """What the lock's holder was called for, without what it was given: ` (provision nodes add)`."""
    context = click.get_current_context(silent=True)
    return f" ({context.command_path})" if context else ""


def record_of(told: Any) -> ClusterRecord:
    """From JSON. Raises TypeError or AttributeError for what is none."""
    roles = {host: tuple(has) for host, has in (told.get("roles") or {}).items()}
    served: dict[str, Any] = {
        key: tuple(one) if isinstance(one, list) else one for key, one in (told.get("served") or {}).items()
    }
    cloud: dict[str, Any] = {
        key: tuple(one) if isinstance(one, list) else one for key, one in (told.get("cloud") or {}).items()
    }
    given = cloud.get("given")
    read = {
        "absent": tuple(told.get("absent") or ()),
        "addons": tuple(told.get("addons") or ()),
        "logs": LogSettings(**(told.get("logs") or {})),
        "roles": roles,
        "served": ZoneSettings(**served),
        "cloud": CloudSettings(**{**cloud, "given": GivenNetwork(**given) if given else None}) if cloud else None,
    }
    return ClusterRecord(**{**told, **read})


def hanse_home() -> Path:
    """$HANSE_HOME, else ~/.hanse. Raises NoHomeError."""
    return state_folder()


def cluster_names(home: Path, kind: str = CLUSTER) -> list[str]:
    folder = home / _FOLDERS[kind]
    names = [path.name for path in folder.iterdir() if (path / "cluster.json").exists()] if folder.is_dir() else []
    return sorted(name for name in names if not name.startswith("."))
