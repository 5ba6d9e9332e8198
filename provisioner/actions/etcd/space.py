"""The storage status of etcd's members, and whether a repair can make them writable. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from provisioner.errors import ProvisionError
from provisioner.operations.etcd import CORRUPT, MAX_QUOTA_FRACTION

_SPARE = 64 << 20  # free disk bytes required in addition to a second copy of the database


@dataclass(frozen=True, slots=True)
class MemberSpace:
    """The storage status of one member. Sizes are in bytes."""

    host: str
    answers: bool
    """Whether the member is in the quorum, i.e. serves a linearizable read."""
    leads: bool = False
    alarms: tuple[str, ...] = ()
    db_bytes: int = 0
    db_in_use: int = 0
    disk_free: int = -1
    """Free space on the data disk; -1 if unknown."""
    left_over: int = 0
    """Size of the files that earlier restores left in the data directory."""
    quota: int = 4 << 30
    """The database size at which the alarm is raised."""
    waits: bool = False
    """Whether its host serves nothing, because a member that does not respond may have taken over."""

    @property
    def full(self) -> bool:
        return self.answers and self.db_bytes > MAX_QUOTA_FRACTION * self.quota


def short_of_disk(member: MemberSpace) -> bool:
    """Return whether the disk lacks space for the second copy of the database that defragmenting writes."""
    return 0 <= member.disk_free < member.db_bytes + _SPARE


def require_free_space(cluster: str, members: Sequence[MemberSpace]) -> None:
    """Raise ProvisionError if the databases are still so full after compaction that the alarm would return."""
    reported = ", ".join(
        f"{member.host} {member.db_bytes / 1e6:.1f} of {member.quota / 1e6:.1f} MB" for member in members if member.full
    )
    if reported:
        raise ProvisionError(
            "etcd is still full",
            why=f"in use after compacting and defragmenting: {reported}",
            next_step=f"Deletes still work during the alarm. Delete unneeded objects and run this again, or raise "
            f"`etcd: {{quota_bytes: …}}` in the inventory and run `provision cluster {cluster} --inventory FILE`.",
        )


def require_repairable(cluster: str, members: Sequence[MemberSpace]) -> None:
    """Raise ProvisionError if there is no quorum, or if a member's data is corrupt."""
    responding = [member for member in members if member.answers]
    if 2 * len(responding) <= len(members):
        unresponsive = ", ".join(member.host for member in members if not member.answers)
        full = [
            f"{member.host} has {member.disk_free / 1e6:.0f} MB of disk left"
            for member in members
            if short_of_disk(member)
        ]
        raise ProvisionError(
            "etcd has no quorum",
            why="; ".join([f"{unresponsive} does not respond", *full]),
            next_step=f"Free space on any full disk; its member then restarts automatically. If most members are "
            f"permanently lost, `provision etcd restore {cluster} --from-data-dir HOST` recovers from a surviving one.",
        )
    if corrupt := [member.host for member in members if CORRUPT in member.alarms]:
        raise ProvisionError(
            f"the data of {', '.join(corrupt)} differs from that of the other members",
            why="etcd raised the CORRUPT alarm",
            next_step=f"`provision etcd repair {cluster} --replace {corrupt[0]}` replaces its data with that of the "
            f"other members.",
            host="",
        )
