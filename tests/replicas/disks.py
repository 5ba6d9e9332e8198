"""A stand-in for one kubelet's Btrfs volumes, in memory. The changes of roles are the real ones of roles.py."""

import contextlib
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.api.storage.local_volumes import Role
from cluster.clock import utc_now
from cluster.kubelet.volumes.btrfs import roles
from cluster.kubelet.volumes.btrfs.store import MAX_COPIES, HasFiles, Missing, Store
from cluster.kubelet.volumes.volume import InUse, VolumeError
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_micro_time

Files = tuple[int, ...]
"""The numbers of the writes."""
_CODES = {InUse: 423, HasFiles: 412}


class Copy(NamedTuple):
    time: str
    files: Files


@dataclass
class Directory:
    role: Role = Role.ACTIVE
    token: str = ""
    files: Files = ()
    copies: dict[str, Copy] = field(default_factory=dict)
    unchanged: set[str] = field(default_factory=set)
    """Like Btrfs, it knows only that the files are a snapshot of a copy, or that a copy is one of the files."""

    def write(self, number: int) -> None:
        self.files, self.unchanged = (*self.files, number), set()


class Disk:
    """It stands for both `BtrfsVolumes` and its `Store`."""

    def __init__(self, is_used: Callable[[str], bool]) -> None:
        self.store, self._is_used = self, is_used
        self.directories: dict[str, Directory] = {}
        self.is_full = self.is_old = self.is_read_only = False

    def answer(self, method: str, parts: Sequence[str], params: Mapping[str, str]) -> object:
        """Answer a request below /hanse. Raises ApiError."""
        try:
            if self.is_read_only and method != "GET":
                raise VolumeError("Read-only file system")
            return self._answer(method, list(parts), params) or {}
        except Missing as error:
            raise NotFound(str(error)) from error
        except (InUse, VolumeError) as error:
            raise ApiError(str(error), code=_CODES.get(type(error), 500), reason="") from error

    def _answer(self, method: str, parts: list[str], params: Mapping[str, str]) -> object:
        match method, parts:
            case "GET", ["survey"]:
                asked = (entry.split("/") for entry in params["copies"].split(","))
                present = [
                    (volume, name) for volume, name in asked if name in self.directories.get(volume, Directory()).copies
                ]
                same = self.unchanged(present)
                return {"present": list(map("/".join, present)), "unchanged": list(map("/".join, same))}
            case "GET", ["volumes", volume, "copies"]:
                own = self.directory(volume)
                copies = [{"name": name, "id": name, "time": copy.time} for name, copy in own.copies.items()]
                return {"copies": copies, "role": own.role, "token": own.token}
            case "PUT", ["copies", name]:
                return self._take(params["volumes"].split(","), name)
            case _, ["replicas" | "retained", _] if self.is_old:
                raise NotFound("404 page not found")
            case "PUT", ["retained", _]:
                pass  # this provisioner reserves nothing
            case _, ["replicas", volume]:
                self._change_replica(method, volume)
            case "PUT", ["volumes", volume, "close"]:
                roles.close(self, volume)
            case "PUT", ["volumes", volume, "open"]:
                roles.open_again(self, volume, params["token"])
            case _, ["volumes", volume, "copies", name, *verb]:
                self._change_copy(method, volume, name, "".join(verb), params)
            case unknown:
                raise AssertionError(unknown)
        return None

    def _change_replica(self, method: str, volume: str) -> None:
        if method == "PUT" and volume not in self.directories:
            self.require_space()
            self.directories[volume] = Directory(Role.REPLICA)
        elif method == "DELETE" and volume in self.directories:
            if self.directories[volume].role is not Role.REPLICA:
                raise HasFiles(f"volume {volume} is not a replica")
            del self.directories[volume]

    def _change_copy(self, method: str, volume: str, name: str, verb: str, params: Mapping[str, str]) -> None:
        own = self.directory(volume)
        if method == "DELETE":
            own.copies.pop(name, None)
        elif not verb:
            self.add_copy(volume, name, self.copy(params["source"], name))
        elif verb != "activate":
            {"demote": roles.demote, "promote": roles.promote}[verb](self, volume, name)
        elif own.files != self.copy(volume, name).files:
            with self.unused(volume):
                self.current_files(volume, for_writing=True)
                self.activate(volume, name, replace=params["replace"] == "yes")

    def _take(self, volumes: Sequence[str], name: str) -> object:
        time, files = format_micro_time(utc_now()), [self.current_files(each, for_writing=False) for each in volumes]
        for volume, content in zip(volumes, files, strict=True):
            if name not in self.directory(volume).copies:
                self.add_copy(volume, name, Copy(time, content))
                self.directory(volume).unchanged.add(name)
        return {"time": time}

    def is_closed(self, volume: str) -> bool:
        return self.directories.get(volume, Directory()).role is Role.CLOSED

    def has_copies(self, volume: str) -> bool:
        return volume in self.directories and bool(self.directories[volume].copies)

    def require_space(self) -> None:
        if self.is_full:
            raise ApiError("the disk is full", code=507, reason="")

    def directory(self, volume: str) -> Directory:
        if volume not in self.directories:
            raise Missing(f"this node has no Btrfs volume {volume}")
        return self.directories[volume]

    def copy(self, volume: str, name: str) -> Copy:
        if name not in self.directory(volume).copies:
            raise Missing(f"volume {volume} has no copy {name}")
        return self.directory(volume).copies[name]

    def add_copy(self, volume: str, name: str, copy: Copy) -> None:
        assert len(self.directory(volume).copies) < MAX_COPIES, "copies pile up"
        self.directory(volume).copies.setdefault(name, copy)

    # What roles.py uses.

    current_files = Store.current_files

    @contextlib.contextmanager
    def unused(self, volume: str) -> Iterator[None]:
        if self._is_used(volume):
            raise InUse(f"a pod of this node uses volume {volume}")
        yield

    def files(self, volume: str) -> Files:
        return self.directory(volume).files

    def role(self, volume: str) -> tuple[Role, str]:
        return self.directory(volume).role, self.directory(volume).token

    def set_closed(self, volume: str, *, is_closed: bool) -> None:
        own = self.directory(volume)
        own.role, own.token = (Role.CLOSED, secrets.token_hex(4)) if is_closed else (Role.ACTIVE, "")

    def unchanged(self, copies: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
        return [
            (volume, name)
            for volume, name in copies
            if name in self.directory(volume).unchanged and name in self.directory(volume).copies
        ]

    def make_replica(self, volume: str) -> None:
        self.directories[volume] = Directory(Role.REPLICA, copies=self.directory(volume).copies)

    def activate(self, volume: str, name: str, *, replace: bool) -> None:
        own = self.directory(volume)
        if own.files and not replace:
            raise HasFiles(f"volume {volume} already has files")
        self.directories[volume] = Directory(files=self.copy(volume, name).files, copies=own.copies, unchanged={name})
