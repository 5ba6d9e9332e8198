"""Recognizes the objects that Flux or Argo CD applies directly to a member. Pure."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from cluster.machinery.objects import Object, annotations_of, labels_of, name_of

_FLUX = {"kustomize.toolkit.fluxcd.io": "Kustomization", "helm.toolkit.fluxcd.io": "HelmRelease"}
_FLUX_IGNORES = {"kustomize.toolkit.fluxcd.io/reconcile": "disabled", "kustomize.toolkit.fluxcd.io/ssa": "ignore"}
_TRACKING_ID, _INSTANCE = "argocd.argoproj.io/tracking-id", "argocd.argoproj.io/instance"
_ARGO_MANAGERS = {"argocd-controller", "argocd-application-controller"}
_FLUX_MANAGERS = {"kustomize-controller", "helm-controller"}
_MANAGED = "federation.hanse.io/managed"
_FLUX_ADVICE = (
    "Suspend it, and point it at the federation with spec.kubeConfig.secretRef. Run Flux where it outlives this cluster"
)
_ARGO_ADVICE = (
    "Register the federation as a cluster in Argo CD, and make it the spec.destination. "
    "Run Argo CD where it outlives this cluster"
)


@dataclass(frozen=True, slots=True, order=True)
class Deployer:
    title: str
    advice: str


def deployer_of(obj: Object) -> Deployer | None:
    """Return what applies a member's object. A federated copy has the marks of a tool that applies its template."""
    labels, annotations = labels_of(obj), annotations_of(obj)
    is_only_copied = _MANAGED in labels and _managers(obj).isdisjoint(_FLUX_MANAGERS | _ARGO_MANAGERS)
    if is_only_copied or obj["metadata"].get("ownerReferences"):
        return None
    is_ignored = any(
        marks.get(key, "").lower() == value for marks in (labels, annotations) for key, value in _FLUX_IGNORES.items()
    )
    for group, kind in _FLUX.items():
        if (name := labels.get(f"{group}/name")) and not (is_ignored and kind == "Kustomization"):
            return Deployer(f"Flux's {kind} {labels.get(f'{group}/namespace', '')}/{name}", _FLUX_ADVICE)
    if name := _application_of(obj):
        return Deployer(f"Argo CD's Application {name}", _ARGO_ADVICE)
    return None


def _managers(obj: Object) -> set[str]:
    return {entry.get("manager", "") for entry in obj["metadata"].get("managedFields") or ()}


def _application_of(obj: Object) -> str:
    """Argo CD ignores a tracking ID that names another object. Helm's charts also set its default label."""
    application, _, identity = annotations_of(obj).get(_TRACKING_ID, "").partition(":")
    if f"/{obj['kind']}:" in identity and identity.endswith(f"/{name_of(obj)}"):
        return application.replace("_", "/")
    default = labels_of(obj).get("app.kubernetes.io/instance", "") if _managers(obj) & _ARGO_MANAGERS else ""
    return str(labels_of(obj).get(_INSTANCE) or default)


def gitops_warnings(objects: Iterable[Object], cluster: str) -> list[str]:
    """Return a warning for each tool that applies some of these objects, which were read from the member."""
    applied: dict[Deployer, list[str]] = defaultdict(list)
    for obj in objects:
        if deployer := deployer_of(obj):
            applied[deployer].append(f"{obj['kind']} {name_of(obj)}")
    return [
        f"{deployer.title} applies {min(titles)}{f' and {len(titles) - 1} more' if titles[1:] else ''} directly to "
        f"cluster {cluster}, so it would start the application there again after a failover, a restore or a move. "
        f"{deployer.advice}."
        for deployer, titles in sorted(applied.items())
    ]
