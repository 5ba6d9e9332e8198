"""Recognizes the objects and hooks of a Helm release. Pure."""

from cluster.machinery.objects import Object

RELEASE = "meta.helm.sh/release-name"
"""Annotation that Helm sets on the objects that it installs, but not on hooks."""
_HOOKS = ("helm.sh/hook", "argocd.argoproj.io/hook")
_INSTANCE_LABELS = ("app.kubernetes.io/instance", "release")


def is_hook(template: Object) -> bool:
    annotations = (template.get("metadata") or {}).get("annotations") or {}
    return any(key in annotations for key in _HOOKS)


def release_of(template: Object) -> str:
    """Return the name of the object's release, or an empty string."""
    metadata = template.get("metadata") or {}
    labels = metadata.get("labels") or {}
    names = ((metadata.get("annotations") or {}).get(RELEASE), *(labels.get(label) for label in _INSTANCE_LABELS))
    return next((name for name in names if name), "")


def is_same_release(hook: Object, workload: Object) -> bool:
    """Return whether a workload belongs to the release of a hook in its namespace."""
    release = release_of(workload)
    if not release or is_hook(workload):
        return False
    # Charts name hooks after the release, but many do not label them.
    named = release_of(hook)
    return release == named if named else bool(hook["metadata"]["name"].startswith(f"{release}-"))
