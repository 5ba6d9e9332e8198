"""The one list of a federation's problems, for the API, notifications, metrics and `federate status`. Pure."""

import datetime as dt
import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from cluster.api.acme.kinds import certificates_in
from cluster.machinery.objects import Key, Object, name_of
from cluster.notifications.receivers import receiver_problems
from cluster.problems import Problem, Ref, Severity, most_urgent_first
from federation.api.kinds import GROUP, SYSTEM_NAMESPACE
from federation.api.records.current_copies import with_current_copy
from federation.api.records.state import DataState
from federation.applications.operations.deletions.record import Deletion
from federation.applications.status.summary import data_summary
from federation.membership.health import READY
from federation.problems.data import name_in, of_application, of_deletion
from federation.problems.maintenance import of_maintenance, quiet_expected
from federation.problems.members import of_members, of_reports, phase_of
from federation.problems.names import of_certificate, of_names, of_record_set
from federation.problems.placements import of_rejections, of_tombstones
from federation.problems.volumes import of_volumes
from federation.problems.wording import MINUTE, template_ref, with_acknowledgment_hint
from federation.problems.workloads import fleet_of, of_placement, reported_for

CERTIFICATES = certificates_in(GROUP)


class Observed(NamedTuple):
    clusters: Sequence[Object]
    placements: Sequence[Object]
    """With the ClusterPlacements."""
    record_sets: Sequence[Object]
    certificates: Sequence[Object]
    deletions: Sequence[Deletion] = ()
    states: Mapping[Key, DataState] = MappingProxyType({})
    """Of the data of each BackupSchedule that a policy names."""
    silent_hosts: Mapping[str, dt.datetime] = MappingProxyType({})
    """Since when each of these hosts of the federation has not responded."""
    name: str = ""
    """That of the federation."""
    key_warnings: Sequence[str] = ()
    receivers: Object | None = None
    """Their Secret, which is empty if it does not exist. None if it was not read."""


def find_problems(observed: Observed, now: dt.datetime) -> list[Problem]:
    """Return the problems of what was observed, most urgent first."""
    clusters, placements, fleet = observed.clusters, observed.placements, fleet_of(observed.clusters, now)
    problems = [*_of_federation(observed), *of_members(clusters), *of_maintenance(clusters, now)]
    followers = defaultdict(list)
    for placement in placements:
        problems += of_placement(placement, fleet)
        if follows := placement["spec"].get("follows"):
            followers[Key(template_ref(placement).namespace, follows["schedule"])].append(placement)
    problems += of_volumes(placements)
    covered = {each.about for each in problems if each.about and each.severity is Severity.CRITICAL}
    with_standby = set()
    for key, state in observed.states.items():
        summary = data_summary(key, with_current_copy(state, clusters), now)
        own = of_application(summary, fleet.lost, reported_for(followers[key], summary["cluster"], fleet), now)
        problems += [each for each in own if each.about or each not in problems]
        covered.update(map(template_ref, followers[key] if summary["down"] else ()))
        if {place["cluster"] for place in summary["places"]} - {summary["cluster"], *fleet.lost}:
            with_standby.add(name_in(summary))
    problems += of_reports(clusters, covered)
    for deletion in observed.deletions:
        problems += of_deletion(deletion, now)
    problems += of_rejections(placements, fleet.lost)
    problems += of_tombstones(placements, {name_of(each) for each in clusters if phase_of(each) == READY}, now)
    for record_set in observed.record_sets:
        problems += of_record_set(record_set)
    problems += of_names(observed.record_sets, placements, problems)
    for certificate in observed.certificates:
        problems += of_certificate(certificate, CERTIFICATES)
    return most_urgent_first(quiet_expected(problems, clusters, observed.silent_hosts, with_standby))


def _of_federation(observed: Observed) -> Iterator[Problem]:
    for host in observed.silent_hosts:
        message, command = f"Host {host} of the federation does not respond.", f"federate status {observed.name}"
        about = Ref("Host", name=host)
        yield Problem("HostDown", message, command, subject=host, about=about, severity=Severity.CRITICAL, delay=MINUTE)
    if observed.key_warnings:
        message, about = " ".join(observed.key_warnings), Ref("BucketKeys")
        command = "federate bucket-keys"  # A key is shared only on request, so this is not sent.
        yield Problem("BucketKeyShared", message, command, about=about, severity=Severity.INFO, delay=math.inf)
    if observed.receivers is not None:
        yield from map(with_acknowledgment_hint, receiver_problems(observed.receivers, SYSTEM_NAMESPACE))
