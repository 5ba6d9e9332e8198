"""What the federation's objects say about the traffic and the health of a member that is being upgraded. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.machinery.objects import Object, key_of
from federation.api.refs import ref_of_template
from federation.controllers.dns.zone_publisher import PUBLISHED
from federation.dns.routes import route_of
from federation.membership.remedies import is_drained
from federation.membership.turns import WINDOW, Phase, describe_turn, turn_of
from federation.placement.members import READY
from federation.placement.status.conditions import number

_READY_COUNTS = {"Deployment": "readyReplicas", "StatefulSet": "readyReplicas", "DaemonSet": "numberReady"}


@dataclass(frozen=True, slots=True)
class MemberState:
    cluster: Object
    record_sets: Sequence[Object]
    placements: Sequence[Object]

    @property
    def name(self) -> str:
        return str(self.cluster["metadata"]["name"])

    def served(self) -> list[str]:
        """Return the DNSRecordSets that have the member as a target or as a standby."""
        return [
            str(key_of(record_set)) for record_set in self.record_sets if self.name in _clusters(_records(record_set))
        ]

    def served_alone(self) -> list[str]:
        """Return the DNSRecordSets that no other member serves, or that have a host which no other member serves."""
        return [str(key_of(each)) for each in self.record_sets if {self.name} in _clusters_by_host(each)]

    def why_not_ready(self) -> list[str]:
        return [] if (self.cluster.get("status") or {}).get("phase") == READY else ["it is not Ready"]

    def why_not_drained(self) -> list[str]:
        if (turn := turn_of(self.cluster)) and (turn.phase != Phase.GRANTED or turn.request.startswith(WINDOW)):
            return [f"its maintenance {describe_turn(turn)}"]
        if not is_drained(self.cluster):
            return ["the ClusterRemedy is not active"]
        unpublished = [
            f"the DNS records of {key_of(record_set)} are not published: {condition.get('message', '')}"
            for record_set in self.record_sets
            for condition in (record_set.get("status") or {}).get("conditions") or ()
            if (condition["type"], condition["status"]) == (PUBLISHED, "False")
        ]
        return [*unpublished, *(f"it still serves {key}" for key in sorted({*self.served()} - {*self.served_alone()}))]

    def why_not_serving(self, served_before: Sequence[str]) -> list[str]:
        existing = {str(key_of(record_set)) for record_set in self.record_sets}
        return [f"it does not serve {key}" for key in sorted(existing.intersection(served_before) - {*self.served()})]

    def problems(self, *, version: str = "", created_until: str = "9999") -> list[str]:
        """
        Describe what is unhealthy. The same problem always has the same text.

        Args:
            version: The minor version of Kubernetes that the member must report.
            created_until: A time in RFC 3339. Later objects say nothing about an upgrade that began then.
        """
        status = self.cluster.get("status") or {}
        nodes = status.get("nodes") or {}
        conditions = {
            "a Node is not Ready": nodes.get("ready", 0) < nodes.get("total", 0),
            f"it does not report Kubernetes {version}": version
            and not status.get("kubernetesVersion", "").startswith(f"v{version}."),
        }
        of_cluster = self.why_not_ready() + [problem for problem, applies in conditions.items() if applies]
        return of_cluster + [
            f"{ref_of_template(placement)} {problem}"
            for placement in self.placements
            if placement["metadata"]["creationTimestamp"] <= created_until
            for entry in (placement.get("status") or {}).get("clusters") or ()
            if entry["name"] == self.name and (problem := _problem_of_copy(ref_of_template(placement).kind, entry))
        ]


def _problem_of_copy(kind: str, entry: Object) -> str:
    if entry.get("state") in ("Failed", "Conflict") or entry.get("dropped"):
        return "cannot be applied"
    status = entry.get("status")
    has_pods = number(status, "replicas") or number(status, "desiredNumberScheduled")
    return "has no ready Pod" if kind in _READY_COUNTS and has_pods and not number(status, _READY_COUNTS[kind]) else ""


def _records(record_set: Object) -> list[Object]:
    return [record for record in record_set["spec"].get("records") or () if not record.get("stale")]


def _clusters_by_host(record_set: Object) -> list[set[str]]:
    """Return the clusters of each host of a route. A Service's names are one, because each falls back to the others."""
    records = _records(record_set)
    if route_of(key_of(record_set)) is None:
        return [_clusters(records)]
    hosts = {record["name"] for record in records}
    return [_clusters([record for record in records if record["name"] == host]) for host in hosts]


def _clusters(records: Sequence[Object]) -> set[str]:
    return {
        target["cluster"]
        for record in records
        for target in (*(record.get("targets") or ()), *(record.get("standby") or ()))
        if target.get("cluster")
    }
