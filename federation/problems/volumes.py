"""The problems of workloads that wait for their data, or whose data would not survive its site. Pure."""

from collections.abc import Iterable, Iterator

from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object
from cluster.problems import Problem, Severity
from federation.placement.volumes.homes import UNREACHABLE
from federation.problems.wording import MINUTE, template_ref, with_acknowledgment_hint

HELD_SECONDS = 5 * MINUTE
"""A workload that still runs with its data is reported later, because a person may be about to move it."""


def of_volumes(placements: Iterable[Object]) -> Iterator[Problem]:
    for placement in placements:
        spec, ref = placement["spec"], template_ref(placement)
        volumes = spec.get("volumes") or {}
        if wait := volumes.get("wait"):
            is_down = wait["reason"] == UNREACHABLE or not spec.get("clusters")
            yield Problem(
                wait["reason"],
                f"{ref}: {wait['message']}.",
                wait.get("command") or "",
                about=ref,
                remedy="" if wait.get("command") else "See docs/federation/placement.md.",
                severity=Severity.CRITICAL if is_down else Severity.WARNING,
                delay=0.0 if is_down else HELD_SECONDS,
            )
        elif volumes.get("homes") and spec.get("clusters") and not spec.get("follows") and ref.kind != CLAIMS.kind:
            yield with_acknowledgment_hint(_not_protected(placement))


def _not_protected(placement: Object) -> Problem:
    ref, volumes = template_ref(placement), placement["spec"]["volumes"]
    homes, claims = sorted({home["cluster"] for home in volumes["homes"]}), ", ".join(volumes.get("claims") or ())
    if homes[1:]:
        risk, command = f"Each of {', '.join(homes)} has its own {claims}, which would be lost with it", ""
        remedy = "Unless the application replicates its data, run it in one cluster and use `federate protect`."
    else:
        risk, command = f"Its {claims} would be lost with {homes[0]}", f"federate protect {ref.namespace}"
        remedy = "The command sets up backups and failover. The first one also needs --bucket."
    message = f"The data of {ref} would not survive the loss of its site. {risk}."
    return Problem("DataNotProtected", message, command, about=ref, remedy=remedy, delay=60 * MINUTE)
