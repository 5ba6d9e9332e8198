"""Build etcdctl and etcdutl command lines and parse their output. Pure: the caller runs them, locally or remotely."""

import json
import re
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import NamedTuple

from cluster import settings

_ON_FILES = 'tool=$1/etcdutl; [ -x "$tool" ] || tool=$1/etcdctl; shift; exec "$tool" "$@"'


def own_member(port: int = settings.ETCD_CLIENT_PORT) -> str:
    return f"https://127.0.0.1:{port}"


OWN_MEMBER = own_member()


@dataclass(frozen=True, kw_only=True, slots=True)
class EtcdPrograms:
    """The etcd tools on one host. The default endpoint is the host's own member."""

    folder: PurePosixPath = settings.CURRENT_RELEASE / "bin"
    endpoint: str = OWN_MEMBER
    pki: PurePosixPath = settings.ETCD_PKI_DIR

    def etcdctl(self, *arguments: str) -> list[str]:
        """Return an etcdctl command with a three-second timeout, which `arguments` may override."""
        tls = [
            f"--cacert={self.pki}/ca.crt",
            f"--cert={self.pki}/healthcheck-client.crt",
            f"--key={self.pki}/healthcheck-client.key",
        ]
        flags = [f"--endpoints={self.endpoint}", *(tls if self.endpoint.startswith("https:") else ())]
        return [str(self.folder / "etcdctl"), *flags, "--command-timeout=3s", *arguments]

    def save(self, path: str) -> list[str]:
        return self.etcdctl("--command-timeout=300s", "snapshot", "save", path)

    def count(self, revision: int = 0) -> list[str]:
        """Return the command that counts keys at a revision (0 for the latest). Parse its output with `counted`."""
        # The count ignores the limit. etcd 3.4 has no --count-only.
        wanted = ["get", "", "--prefix", "--keys-only", "--limit=1", "-w", "fields", f"--rev={revision}"]
        return self.etcdctl("--command-timeout=60s", *wanted)

    def check(self, path: str) -> list[str]:
        """Return the command that verifies a snapshot file. Parse its output with `checked`."""
        return self.on_files("snapshot", "status", path, "-w", "json")

    def on_files(self, *arguments: str) -> list[str]:
        """Return an etcdutl command. Falls back to etcdctl for etcd 3.4, which has no etcdutl."""
        return ["sh", "-c", _ON_FILES, "sh", str(self.folder), *arguments]


class Checked(NamedTuple):
    """The output of `etcdutl snapshot status` for a valid file."""

    hash: int
    revision: int
    keys: int
    """The number of keys, including old revisions and deleted keys."""


def checked(message: str) -> Checked:
    reported = json.loads(message)
    return Checked(reported["hash"], reported["revision"], reported["totalKey"])


def counted(message: str) -> int | None:
    """Return the key count in etcdctl's output, or None if it has none."""
    match = re.search(r'^"Count" : (\d+)$', message, re.M)
    return int(match[1]) if match else None
