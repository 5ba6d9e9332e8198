"""Decides what becomes of the objects that only a member has in the namespace. Pure."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from cluster.data.applications.carrying.rules import is_changed_account, stays
from cluster.data.applications.carrying.table import ENDPOINT_KINDS, LOCAL, Way, is_custom, is_token
from cluster.data.applications.objects import HELM_NAME
from cluster.data.applications.workloads import pod_of
from cluster.data.applications.writers import DECLARED, keys_written_by
from cluster.data.kinds import CLAIMS, EXCLUDE, KEYED_KINDS, SCHEDULES, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from federation.api.refs import group_of
from federation.applications.command.authors import Authors
from federation.applications.command.sites import is_current_claim
from federation.applications.description.objects import is_own
from federation.applications.description.spec import secret_name
from federation.applications.operations.moves.member_objects import is_left_behind
from federation.membership.retention.marks import is_managed, is_retained
from federation.multicluster.kinds import IMPORTED
from federation.placement.not_propagated import is_propagated
from federation.placement.volumes.patterns import claims_of, is_opaque, is_service_workload, matches
from federation.placement.workloads import pod_template

_SERVICE = "kubernetes.io/service-name"
_TOOL_GROUPS = (
    "fluxcd.io", "fluxcd.controlplane.io", "helm.cattle.io", "fleet.cattle.io", "kappctrl.k14s.io", "carvel.dev",
    "helm.crossplane.io", "configsync.gke.io", "operators.coreos.com", "app.terraform.io", "pulumi.com",
)  # fmt: skip
_TOOL_KINDS = ("Application.argoproj.io", "ApplicationSet.argoproj.io", "AppProject.argoproj.io")


@dataclass(frozen=True, slots=True)
class Contents:
    promoted: list[Object] = field(default_factory=list)
    saved: list[Object] = field(default_factory=list)
    """What programs write. The federation would revert their changes, so it travels with the data."""
    filled: list[Object] = field(default_factory=list)
    """The declared ConfigMaps and Secrets of which programs write some keys."""
    staying: list[Object] = field(default_factory=list)
    """What no person has declared, and what cannot travel."""
    claims: list[str] = field(default_factory=list)
    """Claims that no manifest accounts for, and that the schedule must name."""
    limits: list[str] = field(default_factory=list)
    has_account: bool = False
    """Whether the ServiceAccount `default` has changes, which travel with the data."""

    @property
    def secrets(self) -> list[str]:
        return [name_of(obj) for obj in self.saved if kind_of(obj) == "Secret"]


def operated_objects(objects: Sequence[Object]) -> list[str]:
    """Return the titles of the custom resources that own one of these Pods or workloads."""
    with_pods = (obj for obj in objects if pod_of(obj) is not None)
    owners = (owner for obj in with_pods for owner in obj["metadata"].get("ownerReferences") or ())
    return sorted({f"{owner['kind']} {owner['name']}" for owner in owners if is_opaque(owner)})


def long_running(objects: Sequence[Object]) -> list[Object]:
    """Return the objects without an owner that keep Pods running: workloads, and the owners of those and of claims."""
    workloads = [obj for obj in objects if pod_of(obj) is not None and is_service_workload(obj)]
    owned = (*workloads, *(obj for obj in objects if kind_of(obj) == CLAIMS.kind))
    owners = {owner["uid"] for obj in owned for owner in obj["metadata"].get("ownerReferences") or ()}
    operated = [obj for obj in objects if is_custom(obj) and obj["metadata"]["uid"] in owners]
    return [obj for obj in (*workloads, *operated) if not obj["metadata"].get("ownerReferences")]


def is_tools_own(obj: Object) -> bool:
    """Return whether the object tells a deployment tool what to deploy. In a member, it would deploy there."""
    return kind_of(obj) in _TOOL_KINDS or f".{group_of(obj['apiVersion'])}".endswith(
        tuple(f".{group}" for group in _TOOL_GROUPS)
    )


def names_class(claim: Object) -> bool:
    """Return whether the claim's manifest has its class. The default class has no field manager."""
    entries = claim["metadata"].get("managedFields") or ()
    return not entries or any(
        "f:storageClassName" in (each.get("fieldsV1") or {}).get("f:spec", {}) for each in entries
    )


def _belongs_to_federation(obj: Object) -> bool:
    is_marked = IMPORTED in labels_of(obj) or is_own(obj)
    is_repository = (obj["kind"], name_of(obj)) == ("Secret", secret_name(obj["metadata"]["namespace"]))
    return is_marked or is_repository or is_managed(obj) or is_retained(obj) or is_left_behind(obj)


def _remedy(obj: Object) -> str:
    """Return what to do about an object that a federation cannot place, or "" if users would not expect it to."""
    if labels_of(obj).get(LOCAL) == "true":
        return ""
    if is_token(obj):
        return "A token is valid in one cluster, so give Pods a projected token instead."
    return "Create it in each standby too." if kind_of(obj) in ENDPOINT_KINDS else ""


def sort_contents(objects: Sequence[Object], authors: Authors, federated: Collection[str] = ()) -> Contents:
    """`federated` has the names of the Secrets that the federation already has a template for."""
    has_account = any(is_changed_account(obj) and not stays(obj, Way.DATA) for obj in objects)
    contents, running = Contents(has_account=has_account), long_running(objects)
    workloads = [obj for obj in objects if pod_template(obj) is not None and not obj["metadata"].get("ownerReferences")]
    patterns = {name for obj in workloads if is_managed(obj) or authors.is_declared(obj) for name in claims_of(obj)}
    selecting = {name_of(obj) for obj in objects if kind_of(obj) == "Service" and obj["spec"].get("selector")}
    for obj in objects:
        kind, name, is_owned = kind_of(obj), name_of(obj), bool(obj["metadata"].get("ownerReferences"))
        if stays(obj, Way.TAKEOVER) or _belongs_to_federation(obj):
            continue
        if not is_propagated(obj):
            if pod_template(obj) is not None:
                contents.limits.append(f"{title_of(obj)} is labeled as local, so it does not fail over.")
            elif (remedy := _remedy(obj)) and not is_owned and labels_of(obj).get(_SERVICE) not in selecting:
                contents.staying.append(obj)
                if authors.is_declared(obj):
                    contents.limits.append(f"{title_of(obj)} does not fail over. {remedy}")
        elif kind == "Secret" and name in federated:
            contents.promoted.extend([] if is_owned else [obj])
        elif is_owned:
            contents.saved.extend([] if stays(obj, Way.DATA) else [obj])
        elif kind == "Pod":
            contents.limits.append(f"Pod {name} has no workload, so it does not fail over.")
        elif obj["kind"] == SCHEDULES.kind:
            continue  # see own_schedules.py
        elif kind == CLAIMS.kind:
            if name in patterns or HELM_NAME in annotations_of(obj):
                contents.promoted.append(obj)
            elif is_current_claim(obj) and labels_of(obj).get(EXCLUDE) != "true" and not matches(name, patterns):
                contents.claims.append(name)
        elif not is_tools_own(obj) and authors.is_declared(obj):
            contents.promoted.append(obj)
        elif obj in running or is_tools_own(obj) or stays(obj, Way.DATA):
            contents.staying.append(obj)
        else:  # a cluster's own controller writes what the application may not, such as a cloud's resources
            (contents.saved if kind in KEYED_KINDS or authors.accounts_writing(obj) else contents.staying).append(obj)
    shared = (*contents.promoted, *filter(is_managed, objects))
    contents.filled.extend(obj for obj in shared if keys_written_by(obj, authors.programs_in(obj).__contains__))
    contents.limits.extend(
        f"{title_of(obj)} does not fail over, because no known tool has declared it. If a person has, annotate it "
        f"{DECLARED}=true."
        for obj in contents.staying
        if obj in running and not is_tools_own(obj)
    )
    return contents
