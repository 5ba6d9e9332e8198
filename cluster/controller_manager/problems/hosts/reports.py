"""Reads the hosts' reports from the Nodes and from the API servers' Leases. Pure."""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from cluster.api.resources import LEASES, NODES
from cluster.controller_manager.problems.hosts.silence import heartbeat_of, is_lapsed, is_silent
from cluster.controller_manager.problems.observed import Observed
from cluster.host_reports.records import (
    API_SERVER_ENDPOINT,
    HOST_REPORT,
    MEMBER_REPORTS,
    HostReport,
    MemberReport,
    MemberState,
)
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.maintenance.decoding import decode


class Reports(NamedTuple):
    hosts: Mapping[str, HostReport]
    """The last report of each host, also of one that is down."""
    members: Mapping[str, MemberReport]
    member_states: Mapping[str, MemberState]
    """What most members say about each one. A member that is down has left an outdated report."""

    def healthy_members(self) -> dict[str, MemberReport]:
        states = self.member_states
        return {name: report for name, report in self.members.items() if states.get(name) is MemberState.HEALTHY}


def api_server_leases(observed: Observed) -> list[Object]:
    return [lease for lease in observed.all(LEASES, "kube-system") if API_SERVER_ENDPOINT in annotations_of(lease)]


def read_reports(observed: Observed) -> Reports:
    members = _member_reports(observed)
    hosts = {name: report.host for name, report in members.items() if report.host is not None}
    for node in observed.all(NODES):
        if (text := annotations_of(node).get(HOST_REPORT)) and (report := decode(text, HostReport)) is not None:
            hosts[name_of(node)] = report
    return Reports(hosts, members, member_states(members))


def member_states(members: Mapping[str, MemberReport]) -> dict[str, MemberState]:
    votes: dict[str, Counter[MemberState]] = {}
    for member in members.values():
        for name, state in member.members.items():
            votes.setdefault(name, Counter())[state] += 1
    return {name: _majority(counts) for name, counts in sorted(votes.items()) if 2 * counts.total() > len(members)}


def _member_reports(observed: Observed) -> dict[str, MemberReport]:
    def freshness(lease: Object) -> tuple[float, str]:
        return -heartbeat_of(observed, lease).unheard, lease["spec"].get("renewTime") or ""

    leases = [lease for lease in api_server_leases(observed) if MEMBER_REPORTS in annotations_of(lease)]
    newest = max((lease for lease in leases if not is_lapsed(observed, lease)), key=freshness, default=None)
    return member_reports_in(annotations_of(newest)[MEMBER_REPORTS]) if newest else {}


def member_reports_in(annotation: str) -> dict[str, MemberReport]:
    texts = decode(annotation, dict[str, str])
    return {name: report for name, text in (texts or {}).items() if (report := decode(text, MemberReport))}


def _majority(counts: Counter[MemberState]) -> MemberState:
    if 2 * counts[MemberState.HEALTHY] >= counts.total():
        return MemberState.HEALTHY
    return max((state for state in MemberState if state is not MemberState.HEALTHY), key=counts.__getitem__)


def is_being_changed(observed: Observed) -> bool:
    """Return whether a command has locked a host. The last report of a host that is down says nothing about that."""
    reports = observed.shared(read_reports)
    return any(
        report.is_locked and not is_silent(observed, name) and reports.member_states.get(name) is not MemberState.SILENT
        for name, report in reports.hosts.items()
    )
