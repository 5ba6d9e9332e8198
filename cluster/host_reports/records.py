"""
The reports of hosts, and where they are stored. Pure.

A kubelet puts its host's report on its Node. A host that runs only etcd has no credentials for the API, so each etcd
guard stores its report in etcd, and the API servers copy those into their Leases. A report has no figure that changes
by itself, so it is written only when something has happened.
"""

from enum import StrEnum
from typing import Annotated

import msgspec

HOST_REPORT = "hanse.io/host-report"
"""Annotation of a Node: its HostReport."""
MEMBER_REPORTS = "hanse.io/etcd-reports"
"""Annotation of an API server's Lease: the MemberReport of each etcd member, by name, each as a string of JSON."""
API_SERVER_ENDPOINT = "hanse.io/endpoint"
"""Annotation of that Lease: ADDRESS:PORT."""
MEMBER_PREFIX = "/hanse/reports/"
"""Followed by a member's name, it is the key of its MemberReport in etcd."""
REPORT_SECONDS = 10.0
MAX_TEXT, MAX_ITEMS = 300, 32

_Text = Annotated[str, msgspec.Meta(max_length=MAX_TEXT)]
_Time = Annotated[int, msgspec.Meta(ge=0, le=2**37)]
_FEW = msgspec.Meta(max_length=MAX_ITEMS)


class UnitState(StrEnum):
    STOPPED = "Stopped"
    RESTARTING = "Restarting"
    FAILING = "Failing"
    """It runs, but says that it cannot do its work."""
    TASK_FAILED = "TaskFailed"
    """A timer starts it, and its last run has failed."""


class DiskState(StrEnum):
    READ_ONLY = "ReadOnly"
    OUT_OF_SPACE = "OutOfSpace"
    OUT_OF_INODES = "OutOfInodes"


class MemberState(StrEnum):
    HEALTHY = "Healthy"
    STOPPED = "Stopped"
    """Its host refuses the connection."""
    SILENT = "NotResponding"
    NO_LEADER = "NoLeader"


class UnitFault(msgspec.Struct, frozen=True, omit_defaults=True):
    state: UnitState
    detail: _Text = ""


class HostReport(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """It is empty if the host is healthy."""

    units: Annotated[dict[_Text, UnitFault], _FEW] = {}
    disks: Annotated[dict[_Text, DiskState], _FEW] = {}
    """By mount point."""
    expiring: Annotated[dict[_Text, _Time], _FEW] = {}
    """The Unix time at which each certificate expires that should have been replaced by now."""
    is_locked: bool = False
    """Whether a command of `provision`, a maintenance window or a defragmentation is changing the host."""
    error: _Text = ""
    """Why the host could not be checked."""


class Copies(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The snapshots of etcd on one host, or in the bucket. Times are Unix times."""

    since: _Time
    """When they were set up."""
    max_age: _Time
    newest: _Time = 0
    error: _Text = ""


class MemberReport(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    members: Annotated[dict[_Text, MemberState], _FEW] = {}
    """How this host finds each member."""
    masters: Annotated[dict[_Text, _Text], _FEW] = {}
    """The address of each host that should run an API server, by name."""
    is_almost_full: bool = False
    snapshots: Copies | None = None
    offsite: Copies | None = None
    host: HostReport | None = None
    """Only for a host without a Node."""
