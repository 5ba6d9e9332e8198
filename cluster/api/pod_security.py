"""The labels that choose a namespace's Pod Security level, and the command that changes it. Pure."""

from cluster.machinery.objects import Object, labels_of

LABEL_PREFIX = "pod-security.kubernetes.io/"
ENFORCE = f"{LABEL_PREFIX}enforce"
PRIVILEGED = "privileged"
ALLOW_PRIVILEGED: Object = {"metadata": {"labels": {ENFORCE: PRIVILEGED}}}
"""A merge patch for a Namespace."""
REFUSAL = "violates PodSecurity"
"""Part of the message with which any distribution rejects a Pod."""


def level_of(namespace: Object | None) -> str:
    """Return the level that the namespace's label enforces, or an empty string if the cluster's default applies."""
    return labels_of(namespace).get(ENFORCE, "") if namespace else ""


def label_command(namespace: str, level: str = PRIVILEGED) -> str:
    return f"kubectl label --overwrite namespace {namespace} {ENFORCE}={level}"
