"""
`python -m cluster.snapshots.defragment`: defragment this host's etcd member if it needs that. Started by a timer.

A member does not serve while it is defragmented. A key with a lease therefore admits one member at a time, all members
must be healthy, and a leader hands over first. The host's lock keeps `provision` from stopping a member meanwhile.
"""

import argparse
import contextlib
import fcntl
import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import settings
from cluster.snapshots.programs import OWN_MEMBER, EtcdPrograms
from cluster.snapshots.take import SnapshotError, run_tool

TURN_KEY = "/hanse/defragmenting"
TIMEOUT = 600  # seconds
MIN_SIZE, MIN_UNUSED = 0.5, 0.1
"""Fractions of the quota. Without the second, a database that is really full would be defragmented again and again."""


class PostponedError(RuntimeError):
    """The member must not stop serving now. The timer tries again."""


def is_due(size: int, in_use: int, quota: int) -> bool:
    return size >= MIN_SIZE * quota and size - in_use >= MIN_UNUSED * quota


def defragment_if_due(etcd: EtcdPrograms, quota: int, data: Path, host_lock: Path) -> int:
    """Return the number of bytes freed. Raises PostponedError, SnapshotError or OSError."""
    before = _status(etcd)
    if not is_due(before["dbSize"], before["dbSizeInUse"], quota):
        return 0
    if shutil.disk_usage(data).free < before["dbSize"]:
        raise PostponedError(f"{data} has no room for a second copy of the database")
    _require_healthy(etcd)
    with _locked(host_lock):
        lease = _take_turn(etcd)
        try:
            _require_healthy(etcd)
            _give_up_leadership(etcd)
        except (PostponedError, SnapshotError):
            _revoke(etcd, lease)
            raise
        # After a failure, the member may still be busy, so the turn lasts until the lease expires.
        run_tool(etcd.etcdctl(f"--command-timeout={TIMEOUT}s", "defrag"), "defragment the member")
        _revoke(etcd, lease)
    return int(before["dbSize"] - _status(etcd)["dbSize"])


def _request(etcd: EtcdPrograms, *arguments: str, stdin: str = "") -> Any:
    argv = etcd.etcdctl("--command-timeout=30s", "-w", "json", *arguments)
    return json.loads(run_tool(argv, f"run etcdctl {' '.join(arguments)}", stdin))


def _status(etcd: EtcdPrograms) -> Any:
    return _request(etcd, "endpoint", "status")[0]["Status"]


def _require_healthy(etcd: EtcdPrograms) -> None:
    """An alarm counts as unhealthy."""
    try:
        run_tool(etcd.etcdctl("endpoint", "health", "--cluster"), "confirm that all members are healthy")
    except SnapshotError as error:
        raise PostponedError(str(error)) from error


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    with path.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise PostponedError("an operator is changing this host") from error
        file.truncate(0)
        file.write("etcd-defragment.service")
        file.flush()
        yield


def _take_turn(etcd: EtcdPrograms) -> str:
    """Return the ID of the lease."""
    lease = f"{_request(etcd, 'lease', 'grant', str(2 * TIMEOUT))['ID']:x}"
    transaction = f'create("{TURN_KEY}") = "0"\n\nput --lease={lease} {TURN_KEY} {lease}\n\n\n'
    if not _request(etcd, "txn", stdin=transaction).get("succeeded"):
        _revoke(etcd, lease)
        raise PostponedError("another member is being defragmented")
    return lease


def _revoke(etcd: EtcdPrograms, lease: str) -> None:
    _request(etcd, "lease", "revoke", lease)


def _give_up_leadership(etcd: EtcdPrograms) -> None:
    status, members = _status(etcd), _request(etcd, "member", "list")["members"]
    own = status["header"]["member_id"]
    others = [member["ID"] for member in members if member["ID"] != own and not member.get("isLearner")]
    if status.get("leader") == own and others:
        run_tool(etcd.etcdctl("--command-timeout=30s", "move-leader", f"{others[0]:x}"), "hand over the leadership")


def main() -> int:
    parser = argparse.ArgumentParser(prog="etcd-defragment", description=__doc__, allow_abbrev=False)
    parser.add_argument("--quota-bytes", type=int, required=True, help="the member's quota")
    parser.add_argument("--host-lock", type=Path, required=True, help="the file that `provision` locks")
    parser.add_argument("--endpoint", default=OWN_MEMBER, help="etcd member URL (%(default)s)")
    flags = parser.parse_args()
    etcd = EtcdPrograms(endpoint=flags.endpoint)
    try:
        if freed := defragment_if_due(etcd, flags.quota_bytes, Path(settings.ETCD_DATA_DIR), flags.host_lock):
            sys.stdout.write(f"freed {freed / 1e6:.1f} MB\n")
    except PostponedError as reason:
        sys.stdout.write(f"defragmentation is postponed: {reason}\n")
    except (SnapshotError, OSError) as error:
        sys.stderr.write(f"defragmentation failed: {error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
