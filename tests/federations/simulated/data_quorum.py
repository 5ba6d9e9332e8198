"""A database like etcd: its members keep the same file, and acknowledge a write only while a majority of them runs."""

from collections.abc import Iterable

from tests.federations.simulated.data_machines import Process

MEMBERS = "QUORUM_MEMBERS"
"""The variable that makes a process a member of such a database. It has the number of members."""


def size_of(process: Process) -> int:
    """Return the number of members of the process's database, or 0 if it belongs to none."""
    variables = process.pod["spec"]["containers"][0].get("env", ())
    return next((int(entry["value"]) for entry in variables if entry["name"] == MEMBERS), 0)


def majority_among(processes: Iterable[Process]) -> list[Process]:
    """Return the members that run if they are a majority, and otherwise none."""
    members = [process for process in processes if size_of(process) and not process.is_frozen]
    return members if members and 2 * len(members) > size_of(members[0]) else []
