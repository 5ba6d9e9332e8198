"""
Plan the steps that make etcd writable again, based on the members' status. Pure.

A NOSPACE alarm makes all members reject writes that add data until it is disarmed. Space must be freed first: old
revisions are compacted, then the members are defragmented one at a time, the leader last.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, ActionPlan, Difference

NOSPACE, CORRUPT = "NOSPACE", "CORRUPT"
MAX_QUOTA_FRACTION = 0.9
"""Maximum fraction of the quota in use for disarming the alarm. Any closer to the quota, it would soon return."""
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

    @property
    def full(self) -> bool:
        return self.answers and self.db_bytes > MAX_QUOTA_FRACTION * self.quota


def plan_repair(cluster: str, members: Sequence[MemberSpace]) -> ActionPlan:
    """
    Return the repair plan, which is empty if there is nothing to do.

    Raises:
        ProvisionError: There is no quorum, or a member's data is corrupt.
    """
    _check(cluster, members)
    actions = [
        Action(
            f"{one.host}/clear",
            "remove files left by an earlier restore",
            one.host,
            (),
            (Difference("bytes left over", str(one.left_over), "0"),),
        )
        for one in members
        if one.left_over and short_of_disk(one)
    ]
    alarmed = [one for one in members if NOSPACE in one.alarms]
    if not alarmed and not any(one.full for one in members):
        return ActionPlan("etcd repair", cluster, tuple(actions))
    cleared = {action.host: action.id for action in actions}
    last = "etcd/compact"
    actions.append(Action(last, "compact old revisions to free space inside the databases"))
    for one in sorted((one for one in members if one.answers), key=lambda one: one.leads):
        after = (last, *((cleared[one.host],) if one.host in cleared else ()))
        last = f"{one.host}/defragment"
        size = Difference("database", f"{one.db_bytes} bytes", f"about {one.db_in_use} of {one.quota}")
        actions.append(Action(last, "defragment the database to free disk space", one.host, after, (size,)))
    if alarmed:
        names = ", ".join(sorted(one.host for one in alarmed))
        change = Difference("alarm", f"{NOSPACE} ({names})", "")
        actions.append(Action("etcd/disarm", "disarm the alarm so that etcd accepts writes", "", (last,), (change,)))
    return ActionPlan("etcd repair", cluster, tuple(actions))


def short_of_disk(member: MemberSpace) -> bool:
    """Return whether the disk lacks space for the second copy of the database that defragmenting writes."""
    return 0 <= member.disk_free < member.db_bytes + _SPARE


def require_free_space(cluster: str, members: Sequence[MemberSpace]) -> None:
    """Raise ProvisionError if the databases are still so full after compaction that the alarm would return."""
    reported = ", ".join(
        f"{one.host} {one.db_bytes / 1e6:.1f} of {one.quota / 1e6:.1f} MB" for one in members if one.full
    )
    if reported:
        raise ProvisionError(
            "etcd is still full",
            why=f"in use after compacting and defragmenting: {reported}",
            next_step=f"Deletes still work during the alarm. Delete unneeded objects and run this again, or raise "
            f"`etcd: {{quota_bytes: …}}` in the inventory, run `provision cluster {cluster}`, then run this again.",
        )


def _check(cluster: str, members: Sequence[MemberSpace]) -> None:
    responding = [one for one in members if one.answers]
    if 2 * len(responding) <= len(members):
        unresponsive = ", ".join(one.host for one in members if not one.answers)
        full = [f"{one.host} has {one.disk_free / 1e6:.0f} MB of disk left" for one in members if short_of_disk(one)]
        raise ProvisionError(
            "etcd has no quorum",
            why="; ".join([f"{unresponsive} does not respond", *full]),
            next_step=f"Free space on any full disk; its member then restarts automatically. If most members are "
            f"permanently lost, `provision etcd restore {cluster} --from-data-dir HOST` recovers from a surviving one.",
        )
    if corrupt := [one.host for one in members if CORRUPT in one.alarms]:
        raise ProvisionError(
            f"the data of {', '.join(corrupt)} differs from that of the other members",
            why="etcd raised the CORRUPT alarm",
            next_step=f"`provision etcd replace {cluster} {corrupt[0]}` replaces its data with that of the "
            f"other members.",
            host="",
        )
