"""The guard's files on its host, and the services that it stops and starts. Methods raise OSError."""

import json
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster import settings
from cluster.process.atomic_file import remove_durably, rename_durably, write_atomically
from cluster.snapshots.guard import layout
from cluster.snapshots.guard.decide import Known, Member, Store, Successor

_HELD_UNITS = ("kube-apiserver", "federation-apiserver", "federation-dns")
_CLIENT_UNITS = ("kube-controller-manager", "kube-scheduler", "federation-controller-manager")
"""They would keep acting on what they have read from the earlier store."""


@dataclass(frozen=True)
class Host:
    root: Path = Path("/")

    def path(self, *parts: object) -> Path:
        return self.root / "/".join(map(str, parts)).lstrip("/")

    def _data(self, name: str) -> Path:
        return self.path(settings.ETCD_DATA_DIR, name)

    def known(self) -> Known | None:
        if not (path := self._data(layout.KNOWN)).exists():
            return None
        store, peers = json.loads(path.read_bytes())
        return Known(Store(*store), tuple(Member(*peer) for peer in peers))

    def save_known(self, known: Known) -> None:
        if self.has_data():
            write_atomically(self._data(layout.KNOWN), json.dumps([known.store, known.peers]).encode())

    def successor(self) -> Successor | None:
        path = self._data(layout.SUCCESSOR)
        return Successor(*json.loads(path.read_bytes())) if path.exists() else None

    def save_successor(self, successor: Successor) -> None:
        write_atomically(self._data(layout.SUCCESSOR), json.dumps(successor).encode())

    def forget_successor(self) -> None:
        remove_durably(self._data(layout.SUCCESSOR))

    def has_data(self) -> bool:
        return self._data("member/wal").exists()

    def is_confirmed(self) -> bool:
        return self.path(layout.RUN_DIR, layout.CONFIRMED).exists()

    def is_held(self) -> bool:
        return self.path(layout.RUN_DIR, layout.HOLD).exists()

    def hold(self, reason: str) -> bool:
        """Keep the services from starting, and return whether the reason is new."""
        path = self.path(layout.RUN_DIR, layout.HOLD)
        if path.exists() and path.read_text() == reason:
            return False
        self.path(layout.RUN_DIR, layout.CONFIRMED).unlink(missing_ok=True)
        write_atomically(path, reason.encode(), mode=0o644, durable=False)
        return True

    def confirm(self) -> None:
        """Record that the store is current, and start the services that were held."""
        if not self.is_confirmed():
            write_atomically(self.path(layout.RUN_DIR, layout.CONFIRMED), b"", durable=False)
        if self.is_held():
            self.path(layout.RUN_DIR, layout.HOLD).unlink()
            self.systemctl(["start", "--no-block"], self._installed((*_HELD_UNITS, *_CLIENT_UNITS)))

    def retire_store(self) -> None:
        """Stop everything that has the earlier store, and move its data aside."""
        units = self._installed((*_HELD_UNITS, *_CLIENT_UNITS, "etcd"))
        self.systemctl(["stop", "--no-block"], units)
        self.systemctl(["kill", "--signal=KILL"], units, check=False)  # an API server drains for several seconds
        self.systemctl(["stop"], units)
        for zone in self.path("/var/lib/hanse-federation-dns").glob("*.json"):
            remove_durably(zone)
        if self._data(layout.OLD_DATA).exists():
            shutil.rmtree(self._data(layout.OLD_DATA))
        rename_durably(self._data("member"), self._data(layout.OLD_DATA))

    def start_member(self, members: Sequence[Member], name: str) -> None:
        """Start etcd without data. It must list exactly the members that exist, and only it has no name yet."""
        listed = ",".join(f"{member.name or name}={member.peer_url}" for member in members)
        path, content = self.path("/run/hanse-etcd-start.env"), f"ETCD_INITIAL_CLUSTER={listed}\n".encode()
        write_atomically(path, content, mode=0o644, durable=False)
        self.systemctl(["start", "--no-block"], ["etcd"])

    def _installed(self, units: Sequence[str]) -> list[str]:
        return [unit for unit in units if self.path(f"/etc/systemd/system/{unit}.service").exists()]

    def systemctl(self, verb: Sequence[str], units: Sequence[str], *, check: bool = True) -> None:
        if units:
            argv = ["systemctl", *verb, *(f"{unit}.service" for unit in units)]
            result = subprocess.run(argv, capture_output=True, text=True, check=False)
            if check and result.returncode:
                raise OSError(f"`{' '.join(argv)}` failed: {result.stderr.strip()}")
