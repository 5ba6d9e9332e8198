"""Which nodes the API cannot lose. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from cluster.api.storage.replicas import is_shutting_down
from cluster.controller_manager.problems.hosts.reports import member_reports_in, member_states
from cluster.host_reports.records import MEMBER_REPORTS, MemberState
from cluster.machinery.objects import Object, annotations_of, is_ready, labels_of, name_of
from cluster.settings import CONTROL_PLANE_LABEL


class ControlPlane(NamedTuple):
    """Whether each master and each member of etcd is up. A member can be a worker, or a host without a Node."""

    masters: Mapping[str, bool]
    members: Mapping[str, bool]

    def always_needs(self, node: str) -> bool:
        return (node in self.masters and len(self.masters) == 1) or (node in self.members and len(self.members) < 3)

    def needs_now(self, node: str) -> bool:
        masters, members = (sum(is_up for name, is_up in each.items() if name != node) for each in self)
        return (node in self.masters and not masters) or (node in self.members and 2 * members <= len(self.members))


def read_control_plane(nodes: Sequence[Object], leases: Iterable[Object]) -> ControlPlane:
    """Until etcd's members have reported, the masters stand for them."""
    is_up = {name_of(node): is_ready(node) and not is_shutting_down(node) for node in nodes}
    masters = {name_of(node): is_up[name_of(node)] for node in nodes if CONTROL_PLANE_LABEL in labels_of(node)}
    reporting = (lease for lease in leases if MEMBER_REPORTS in annotations_of(lease))
    newest = max(reporting, key=lambda lease: lease["spec"].get("renewTime") or "", default=None)
    states = member_states(member_reports_in(annotations_of(newest)[MEMBER_REPORTS])) if newest else {}
    members = {name: state is MemberState.HEALTHY and is_up.get(name, True) for name, state in states.items()}
    return ControlPlane(masters, members or masters)
