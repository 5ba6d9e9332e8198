"""Decides what becomes of the objects that only a member has in the namespace. Pure."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from cluster.api.acme.names import is_managed_secret
from cluster.backups.finished_jobs import is_finished_job
from cluster.backups.kinds import CLAIMS, EXCLUDE, SCHEDULES, kind_of, title_of
from cluster.backups.objects import HELM_NAME, is_helm_record
from cluster.backups.standby.record import STANDBY
from cluster.backups.workloads import pod_of
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from federation.failover.inventory.patterns import claims_of, is_opaque, matches
from federation.failover.moves.member_objects import is_left_behind
from federation.host.protection.objects import is_own, secret_name
from federation.host.protection.sites import is_current_claim
from federation.membership.retention.marks import is_managed, is_retained
from federation.multicluster.kinds import IMPORTED
from federation.placement.not_propagated import is_propagated
from federation.placement.workloads import pod_template

_DEPLOYERS = ("kubectl", "helm", "kustomize-controller", "argocd")
_SERVICE = "kubernetes.io/service-name"
_LEADER = "control-plane.alpha.kubernetes.io/leader"


@dataclass(frozen=True, slots=True)
class Contents:
    promoted: list[Object] = field(default_factory=list)
    helm_records: list[Object] = field(default_factory=list)
    secrets: list[str] = field(default_factory=list)
    """Secrets that a program in the member writes. The federation would revert its changes, so backups carry them."""
    claims: list[str] = field(default_factory=list)
    """Claims that no manifest accounts for, and that the schedule must name."""
    limits: list[str] = field(default_factory=list)

    @property
    def releases(self) -> list[str]:
        return sorted({labels_of(record).get("name", "") for record in self.helm_records})


def operated_objects(objects: Sequence[Object]) -> list[str]:
    """Return the titles of the custom resources that own one of these Pods or workloads."""
    with_pods = (obj for obj in objects if pod_of(obj) is not None)
    owners = (owner for obj in with_pods for owner in obj["metadata"].get("ownerReferences") or ())
    return sorted({f"{owner['kind']} {owner['name']}" for owner in owners if is_opaque(owner)})


def is_declared(obj: Object) -> bool:
    """Return whether a person or a deployment tool has written the object, and not the application."""
    managers = (entry.get("manager") or "" for entry in obj["metadata"].get("managedFields") or ())
    return HELM_NAME in annotations_of(obj) or any(manager.startswith(_DEPLOYERS) for manager in managers)


def names_class(claim: Object) -> bool:
    """Return whether the claim's manifest has its class. The default class has no field manager."""
    entries = claim["metadata"].get("managedFields") or ()
    return not entries or any(
        "f:storageClassName" in (each.get("fieldsV1") or {}).get("f:spec", {}) for each in entries
    )


def _is_transient(obj: Object) -> bool:
    """A Job that expires during the promotion would be created and run again."""
    return _LEADER in annotations_of(obj) or (is_finished_job(obj) and "ttlSecondsAfterFinished" in obj["spec"])


def _belongs_to_federation(obj: Object) -> bool:
    is_marked = labels_of(obj).keys() & {STANDBY, IMPORTED} or is_own(obj) or is_managed_secret(obj)
    is_repository = (obj["kind"], name_of(obj)) == ("Secret", secret_name(obj["metadata"]["namespace"]))
    return bool(is_marked) or is_repository or is_managed(obj) or is_retained(obj) or is_left_behind(obj)


def sort_contents(objects: Sequence[Object], federated: Collection[tuple[str, str]] = ()) -> Contents:
    """`federated` has the kinds and names of the objects that the federation already has a template for."""
    contents = Contents(helm_records=list(filter(is_helm_record, objects)))
    workloads = [obj for obj in objects if pod_template(obj) is not None and not obj["metadata"].get("ownerReferences")]
    patterns = {pattern for workload in workloads for pattern in claims_of(workload)}
    selecting = {name_of(obj) for obj in objects if kind_of(obj) == "Service" and obj["spec"].get("selector")}
    for obj in objects:
        kind, name, is_owned = kind_of(obj), name_of(obj), bool(obj["metadata"].get("ownerReferences"))
        is_excluded = labels_of(obj).get(EXCLUDE) == "true"
        if is_helm_record(obj) or _belongs_to_federation(obj) or _is_transient(obj):
            continue
        if not is_propagated(obj):
            if pod_template(obj) is not None:
                contents.limits.append(f"{title_of(obj)} is labeled as local, so it does not fail over.")
        elif kind == "Secret" and (is_owned or not is_declared(obj)) and (kind, name) not in federated:
            contents.secrets.extend([] if is_excluded else [name])
        elif is_owned or (obj["kind"] == "EndpointSlice" and labels_of(obj).get(_SERVICE) in selecting):
            continue
        elif kind == "Pod":
            contents.limits.append(f"Pod {name} has no workload, so it does not fail over.")
        elif obj["kind"] == SCHEDULES.kind:
            contents.limits.append(f"BackupSchedule {name} stays in its cluster, and does not fail over.")
        elif kind == CLAIMS.kind and not (name in patterns or HELM_NAME in annotations_of(obj)):
            is_unknown = is_current_claim(obj) and not is_excluded and not matches(name, patterns)
            contents.claims.extend([name] if is_unknown else [])
        else:
            contents.promoted.append(obj)
    return contents
