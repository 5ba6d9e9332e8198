"""Applies a policy's health check to the members of one Service, Ingress or HTTPRoute. Pure."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from federation.dns.endpoints import MemberFacts
from federation.dns.probes.targets import MAX_PROBES, Exposure, Probe, plan_probes
from federation.dns.probes.verdicts import without_failed

REACHABLE = "Reachable"
"""DNSRecordSet condition, present while the policy has a health check."""


class Reachability(NamedTuple):
    probes: tuple[Probe, ...] = ()
    condition: tuple[str, str, str] | None = None
    """The status, reason and message of REACHABLE."""
    failed: tuple[Probe, ...] = ()


def assess(
    wanted: Probe,
    members: Sequence[MemberFacts],
    earlier: Sequence[Probe],
    *,
    exposure_in: Callable[[str], Exposure | None],
    networks_of: Callable[[str], str],
    error_of: Callable[[Probe], str],
    refusal: str = "",
) -> Reachability:
    """
    Members without ready endpoints are probed too, so that a broken path is known before they would be published.

    A cluster whose exposure is unknown, as after a restart, keeps its `earlier` probes.
    `refusal` is why none of them run.
    """
    probes: list[Probe] = []
    skipped = [f"no address is probed, because {refusal}"] if refusal else []
    for member in members:
        name = member.cluster
        exposure = exposure_in(name)
        if exposure is None or member.ready is None or (member.hostnames and not member.resolved):
            probes += (probe for probe in earlier if probe.cluster == name)
        elif member.all_addresses:
            own, reasons = plan_probes(wanted._replace(cluster=name), member.all_addresses, exposure, networks_of(name))
            probes += own
            skipped += reasons
    if len(probes) > MAX_PROBES:
        skipped.append(f"only {MAX_PROBES} of {len(probes)} addresses are probed")
        del probes[MAX_PROBES:]
    serving = {member.cluster for member in members if member.serves}
    errors = {probe: error for probe in probes if probe.cluster in serving and (error := error_of(probe))}
    remaining = without_failed(members, {probe.address for probe in errors})
    kept = {address for member in remaining for address in member.all_addresses}
    failures = [
        f"{probe.address} ({probe.cluster}) fails its probe on port {probe.port} ({error}) and "
        + ("is kept, because no other address works" if probe.address in kept else "is not published")
        for probe, error in errors.items()
    ]
    status, reason = (
        ("False", "ProbeFailed") if failures else ("Unknown", "NotProbed") if skipped else ("True", "Probed")
    )
    message = "; ".join([*failures, *skipped]) or "no address fails its probe"
    return Reachability(tuple(probes), (status, reason, message), tuple(errors))
