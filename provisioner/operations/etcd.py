"""Operations on a host's etcd member: health, membership, snapshots and maintenance."""

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from cluster import settings
from cluster.snapshots.guard.decide import Store
from cluster.snapshots.programs import EtcdPrograms, checked, counted, own_member
from provisioner.errors import ProvisionError
from provisioner.polling import still_pending
from provisioner.transports.base import CommandResult, Transport

HEALTH_TIMEOUT = 60.0  # seconds for a quorum to form; normally takes one or two
NOSPACE, CORRUPT = "NOSPACE", "CORRUPT"
MAX_QUOTA_FRACTION = 0.9
"""Maximum fraction of the quota in use for disarming the alarm. Any closer to the quota, it would soon return."""
_QUORUM_READ = ("get", "hanse-asks-whether-there-is-a-quorum")
_NEXT_START = "/run/hanse-etcd-start.env"
_UNMOUNTED = r"""
path=$(realpath -m "$1")
while [ "$path" != / ]; do
    unit=$(systemd-escape --path --suffix=mount "$path")
    state=$(systemctl show --property=LoadState --value "$unit") || exit
    [ "$state" = not-found ] || systemctl is-active --quiet "$unit" || found=$path
    path=$(dirname "$path")
done
echo "${found-}"
"""
"""Prints the outermost directory that has a mount unit, as each entry of /etc/fstab does, but is not mounted."""


class EtcdMember(NamedTuple):
    name: str
    id: str
    peer_urls: tuple[str, ...]
    is_learner: bool


def _programs(transport: Transport, endpoint: str = "") -> EtcdPrograms:
    return EtcdPrograms(endpoint=endpoint or own_member(transport.etcd_port))


async def etcdctl(transport: Transport, *arguments: str, endpoint: str = "") -> CommandResult:
    """Run the current release's etcdctl against the host's own member."""
    return await transport.run(_programs(transport, endpoint).etcdctl(*arguments))


async def is_healthy(transport: Transport) -> bool:
    """Return whether the member serves a linearizable read, which requires quorum, and etcd has no alarm."""
    return (await etcdctl(transport, "endpoint", "health")).exit_code == 0


async def is_in_quorum(transport: Transport) -> bool:
    """Like `is_healthy`, but ignores a NOSPACE alarm, which does not affect reads."""
    return (await etcdctl(transport, *_QUORUM_READ)).exit_code == 0


async def wait_healthy(transport: Transport) -> None:
    """
    Wait until the member is in the quorum. On timeout, raises ProvisionError with etcd's message.

    A NOSPACE alarm does not count: it outlasts every restart, including the one that raises the quota.
    """

    async def health_error() -> str:
        result = await etcdctl(transport, *_QUORUM_READ)
        return _message(result) if result.exit_code else ""

    if why := await still_pending(health_error, HEALTH_TIMEOUT, hosts=[transport]):
        raise ProvisionError(
            f"etcd is not healthy after {HEALTH_TIMEOUT:g} s",
            why=why,
            next_step="Read `journalctl -u etcd` on the host; TCP 2380 must be open between members.",
            host=transport.host,
        )


async def members(transport: Transport) -> list[EtcdMember]:
    """List the members, or return an empty list if etcd does not respond."""
    result = await etcdctl(transport, "member", "list", "-w", "json")
    if result.exit_code != 0:
        return []
    return [parse_member(entry, entry["ID"]) for entry in json.loads(result.stdout)["members"]]


def parse_member(entry: Any, member_id: int) -> EtcdMember:
    """Parse an entry of the client port's or the peer port's member list. They spell only the ID differently."""
    urls = tuple(entry.get("peerURLs", ()))
    return EtcdMember(entry.get("name", ""), f"{member_id:x}", urls, entry.get("isLearner", False))


class EtcdState(NamedTuple):
    """The status reported by one member."""

    version: str
    db_bytes: int
    db_in_use: int
    is_leader: bool
    term: int
    applied: int
    """The applied Raft index. The difference between members is their lag."""
    revision: int
    alarms: tuple[str, ...] = ()
    is_learner: bool = False
    """Whether the member is a non-voting learner."""
    id: str = ""
    """The member ID in hexadecimal."""
    store: str = ""
    """The cluster ID in hexadecimal."""


async def endpoint_status(transport: Transport, *options: str) -> Any:
    """Return etcdctl's report on the member, or None if it does not respond."""
    result = await etcdctl(transport, *options, "endpoint", "status", "-w", "json")
    return json.loads(result.stdout)[0]["Status"] if result.exit_code == 0 else None


async def state(transport: Transport) -> EtcdState | None:
    """Return the member's status, or None if it does not respond."""
    if (status := await endpoint_status(transport)) is None:
        return None
    own = status["header"]["member_id"]
    return EtcdState(
        version=status["version"],
        db_bytes=status["dbSize"],
        db_in_use=status.get("dbSizeInUse", 0),
        is_leader=status.get("leader") == own,
        term=status.get("raftTerm", 0),
        applied=status.get("raftAppliedIndex", 0),
        revision=status["header"].get("revision", 0),
        alarms=await alarms(transport, own),
        is_learner=status.get("isLearner", False),
        id=f"{own:x}",
        store=_store_in(status).id,
    )


async def store(transport: Transport) -> Store | None:
    """Return the store that the member has, or None if it does not respond."""
    status = await endpoint_status(transport, "--command-timeout=2s")
    return _store_in(status) if status else None


def _store_in(status: Any) -> Store:
    return Store(f"{status['header'].get('cluster_id', 0):x}", status["header"].get("revision", 0))


async def alarms(transport: Transport, member_id: int | None = None) -> tuple[str, ...]:
    """Return the alarm names, such as NOSPACE or CORRUPT, of one member or of all."""
    result = await etcdctl(transport, "alarm", "list")
    raised = re.findall(r"memberID:(\d+) alarm:(\w+)", result.stdout)
    return tuple(sorted({alarm for member, alarm in raised if member_id in (None, int(member))}))


class SnapshotFacts(NamedTuple):
    """The output of `etcdutl snapshot status` for a valid file."""

    hash: int
    revision: int
    keys: int
    bytes: int
    """The file size."""


async def save_snapshot(transport: Transport, path: str, *, endpoint: str = "") -> SnapshotFacts:
    """Save and verify a snapshot of the host's own member. Raises ProvisionError."""
    folder = path.rpartition("/")[0]
    await run_checked(transport, ["install", "-d", "-m", "0700", folder], "create the snapshot directory")
    await run_checked(transport, _programs(transport, endpoint).save(path), "take a snapshot")
    return await snapshot_facts(transport, path)


async def count_objects(transport: Transport, revision: int = 0, *, endpoint: str = "") -> int:
    """Count the keys, now or at a revision. Raises ProvisionError, including for a compacted revision."""
    result = await transport.run(_programs(transport, endpoint).count(revision))
    count = counted(result.stdout)
    if result.exit_code != 0 or count is None:
        raise _etcd_error(transport, "count objects", result)
    return count


async def receive_snapshot(transport: Transport, path: str, pieces: Iterator[bytes]) -> SnapshotFacts:
    """Upload a snapshot to the host, readable only by root, and verify it. Raises ProvisionError."""
    script = 'umask 077; mkdir -p "$(dirname "$1")" && cat > "$1.part" && mv "$1.part" "$1"'
    result = await transport.stream_in(["sh", "-c", script, "sh", path], pieces)
    next_step = "Check the free space in /var/lib on the host, then run again."
    result.checked("cannot upload the snapshot", next_step, transport.host)
    return await snapshot_facts(transport, path)


async def snapshot_facts(transport: Transport, path: str) -> SnapshotFacts:
    """Return a snapshot's status. Raises ProvisionError if the file is corrupt."""
    status = await run_checked(transport, EtcdPrograms().check(path), "read the snapshot")
    # etcdutl reports the database size, which excludes the digest at the end of the file.
    size = int(await run_checked(transport, ["stat", "--format=%s", path], "read the snapshot's size"))
    return SnapshotFacts(*checked(status), size)


async def defragment(transport: Transport) -> None:
    """Defragment the member, which is unavailable meanwhile. Raises ProvisionError."""
    await run_checked(transport, _programs(transport).etcdctl("--command-timeout=120s", "defrag"), "defragment")


async def compact(transport: Transport, revision: int) -> None:
    """Compact the history before a revision; watchers of older revisions must relist. Raises ProvisionError."""
    result = await etcdctl(transport, "--command-timeout=60s", "compact", "--physical", str(revision))
    if result.exit_code != 0 and "has been compacted" not in result.stderr + result.stdout:
        raise _etcd_error(transport, "compact", result)


async def disarm(transport: Transport) -> None:
    """Disarm the alarms, so that a member that ran out of space accepts writes again. Raises ProvisionError."""
    await run_checked(transport, _programs(transport).etcdctl("alarm", "disarm"), "disarm alarms")


async def put_key(transport: Transport, key: str, value: str) -> None:
    """Raises ProvisionError."""
    await run_checked(transport, _programs(transport).etcdctl("put", key, value), f"write {key}")


async def delete_key(transport: Transport, key: str, *options: str) -> None:
    """Raises ProvisionError."""
    await run_checked(transport, _programs(transport).etcdctl("del", key, *options), f"delete {key}")


async def has_data(transport: Transport) -> bool:
    """Return whether the host has etcd member data."""
    return (await transport.run(["test", "-d", f"{settings.ETCD_DATA_DIR}/member/wal"])).exit_code == 0


async def own_data(transport: Transport) -> None:
    """Give the member's data to its user, whose ID may differ after a reinstallation. Raises ProvisionError."""
    await run_checked(transport, ["chown", "-R", "hanse-etcd:", f"{settings.ETCD_DATA_DIR}/member"], "take its data")


async def unmounted_disk(transport: Transport) -> str:
    """Return a mount point that the member's directory needs, and that is configured but not mounted, or ""."""
    result = await transport.run(["sh", "-c", _UNMOUNTED, "sh", str(settings.ETCD_DATA_DIR)])
    return result.checked("cannot list etcd's mounts", "Correct the cause, then run again.", transport.host).strip()


async def require_disk(transport: Transport) -> None:
    """Raise ProvisionError if the member's disk is not mounted. It would hide whatever is written in its place."""
    if not await has_data(transport) and (path := await unmounted_disk(transport)):
        raise ProvisionError(
            "etcd's disk is not mounted",
            why=f"nothing is mounted at {path}, so the member's data may be intact",
            next_step=f"{mount_advice(path)} Then run again.",
            host=transport.host,
        )


def mount_advice(path: str) -> str:
    return (
        f"Run `systemctl start {path}` on the host. If the disk is lost, mount an empty one, or remove it from "
        "/etc/fstab and run `systemctl daemon-reload`."
    )


async def set_for_next_start(transport: Transport, setting: str) -> None:
    """Set an environment variable for etcd's next start only; the unit deletes it afterwards. Raises ProvisionError."""
    script = 'printf "%s\\n" "$2" > "$1"'
    await run_checked(
        transport, ["sh", "-c", script, "sh", _NEXT_START, setting], "create the environment file for etcd's next start"
    )


async def forget_next_start(transport: Transport, *, containing: str) -> None:
    """Delete the variables for etcd's next start if they contain this text. Raises ProvisionError."""
    if containing in (await transport.run(["cat", _NEXT_START])).stdout:
        await run_checked(transport, ["rm", "-f", _NEXT_START], "forget the variables of its next start")


async def begin_start(transport: Transport) -> None:
    """Start the member without waiting for a quorum. Raises ProvisionError."""
    await run_checked(transport, ["systemctl", "start", "--no-block", "etcd.service"], "start")


async def run_checked(transport: Transport, argv: Sequence[str], what: str, *, once: bool = False) -> str:
    """Run a command and return its output. `once` is as in `Transport.run`. Raises ProvisionError if it fails."""
    result = await transport.run(argv, once=once)
    if result.exit_code != 0:
        raise _etcd_error(transport, what, result)
    return result.stdout


def _message(result: CommandResult) -> str:
    return (result.stderr or result.stdout).strip()[-300:] or result.failure


def _etcd_error(transport: Transport, what: str, result: CommandResult) -> ProvisionError:
    return ProvisionError(
        f"etcd could not {what}" if not what.startswith("create") else f"could not {what}",
        why=_message(result),
        next_step="Read `journalctl -u etcd` on the host, correct the cause, then run again.",
        host=transport.host,
    )
