"""
The Lease that shows that a controller manager still checks the applications with data. Pure.

An application keeps its last state while the controller manager is stopped, hangs or starts. Without the Lease, the
status would then say Protected although nothing can fail over.
"""

import datetime as dt

from cluster.api.resources import LEASES
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_micro_time, format_time, parse_time
from cluster.problems import Problem
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.reasons import Reason

LEASE_NAME = "data-checks"
RENEWAL_SECONDS, LEASE_SECONDS = 10, 40
"""The same as for the Lease of a Node."""


def renewed_lease(now: dt.datetime) -> Object:
    return {
        "apiVersion": LEASES.api_version,
        "kind": LEASES.kind,
        "metadata": {"name": LEASE_NAME, "namespace": SYSTEM_NAMESPACE},
        "spec": {"renewTime": format_micro_time(now), "leaseDurationSeconds": LEASE_SECONDS},
    }


def silent_controller(lease: Object | None, now: dt.datetime) -> Problem | None:
    """Return a hold for every application if the Lease has expired."""
    renewed = ((lease or {}).get("spec") or {}).get("renewTime")
    if not renewed or (now - parse_time(renewed)).total_seconds() <= LEASE_SECONDS:
        return None
    why = (
        f"the federation's controller manager has checked no application since {format_time(parse_time(renewed))}, "
        "and nothing fails over without it; restart it unless it has just started"
    )
    return Problem(Reason.CONTROLLER_SILENT, why)
