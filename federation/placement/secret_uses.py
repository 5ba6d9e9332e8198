"""Finds the Secrets that an object names outside a Pod's references, and those that a role may read. Pure."""

import re
from collections.abc import Iterator

from cluster.machinery.objects import Object, annotations_of
from federation.api.refs import Ref
from federation.placement.workloads import group_kind, pod_template

SECRET = ("", "Secret")
NEEDED_IN = "federation.hanse.io/needed-in"
"""Annotation of a Secret: a comma-separated list of members that need it for a user that the federation cannot see."""
FOLLOWS_USERS = 2
"""The version of the default rules from which a Secret is removed where it has no user."""
SECRET_READERS = frozenset({"admin", "cluster-admin", "edit"})
"""The built-in ClusterRoles that can read Secrets. They are not templates."""
_NAME = r"[a-z0-9](?:[a-z0-9.-]{0,251}[a-z0-9])?"
_REFERENCE = re.compile(rf"(?:({_NAME})/)?({_NAME})")
_FIELD = re.compile("secret|credential|auth|password|token|tls|ssl|cert|key", re.IGNORECASE)
_NOT_REFERENCES = frozenset({"key", "labels", "matchExpressions", "matchLabels", "nodeSelector", "selector"})
_WITHOUT_REFERENCES = (("", "ConfigMap"), SECRET, ("apiextensions.k8s.io", "CustomResourceDefinition"))


def needed_in(secret: Object) -> frozenset[str]:
    return frozenset(filter(None, (name.strip() for name in annotations_of(secret).get(NEEDED_IN, "").split(","))))


def is_cluster_token(secret: Object) -> bool:
    """Return whether each cluster fills the Secret with its own token, so that the template reveals nothing."""
    return secret.get("type") == "kubernetes.io/service-account-token"


def named_secrets(obj: Object) -> frozenset[Ref]:
    """
    Return the Secrets that an object may name in its annotations, its containers' flags or the fields of its kind.

    The schema of a custom resource does not say what a string means, so the names of the fields decide.
    """
    if group_kind(obj) in _WITHOUT_REFERENCES:
        return frozenset()
    namespace, pod = obj["metadata"].get("namespace") or "", pod_template(obj)
    found = list(_in_annotations(annotations_of(obj), namespace))
    if pod is not None:
        found += (*_in_annotations(annotations_of({"metadata": {}} | pod), namespace), *_in_flags(pod, namespace))
    if group_kind(obj) == ("storage.k8s.io", "StorageClass"):
        found += _in_parameters(obj.get("parameters") or {})
    elif pod is None or "." in group_kind(obj)[0]:
        body = {key: value for key, value in obj.items() if key not in ("apiVersion", "kind", "metadata", "status")}
        found += _in_fields(body, namespace, is_reference=False)
    return frozenset(ref for ref in found if ref.namespace)


def may_read(role: Object, name: str) -> bool:
    """Return whether a Role or a ClusterRole allows to read the Secret with this name."""
    return any(
        {"", "*"}.intersection(rule.get("apiGroups") or ())
        and {"secrets", "*"}.intersection(rule.get("resources") or ())
        and {"get", "list", "watch", "*"}.intersection(rule.get("verbs") or ())
        and name in (rule.get("resourceNames") or (name,))
        for rule in role.get("rules") or ()
    )


def _secret(text: object, namespace: str) -> Iterator[Ref]:
    """Yield the Secret that `name` or `namespace/name` stands for."""
    if isinstance(text, str) and (match := _REFERENCE.fullmatch(text.strip())):
        yield Ref(*SECRET, match[1] or namespace, match[2])


def _in_annotations(annotations: Object, namespace: str) -> Iterator[Ref]:
    for key, value in annotations.items():
        if isinstance(value, str) and re.search("secret|certificate", key.rpartition("/")[2], re.IGNORECASE):
            for part in value.split(","):
                yield from _secret(part, namespace)


def _in_flags(pod: Object, namespace: str) -> Iterator[Ref]:
    """A program such as an Ingress controller gets the name of a Secret as a flag, and reads it through the API."""
    for container in (pod.get("spec") or {}).get("containers") or ():
        for argument in (*(container.get("command") or ()), *(container.get("args") or ())):
            flag, _, value = str(argument).partition("=")
            if flag.startswith("-") and re.search("secret|certificate", flag, re.IGNORECASE):
                yield from _secret(value.replace("$(POD_NAMESPACE)", namespace), namespace)


def _in_parameters(parameters: Object) -> Iterator[Ref]:
    for key, name in parameters.items():
        if match := re.fullmatch("(.*secret-?)name", key, re.IGNORECASE):
            namespace = parameters.get(f"{match[1]}namespace") or parameters.get(f"{match[1]}Namespace")
            yield from _secret(name, namespace or "")


def _in_fields(value: object, namespace: str, *, is_reference: bool) -> Iterator[Ref]:
    if isinstance(value, list):
        for item in value:
            yield from _in_fields(item, namespace, is_reference=is_reference)
    elif isinstance(value, dict):
        if "name" in value and value.get("kind") not in (None, "Secret"):
            return  # a reference to another kind
        own = value["namespace"] if isinstance(value.get("namespace"), str) else namespace
        if is_reference or "key" in value or value.get("kind") == "Secret":
            yield from _secret(value.get("name"), own)
        for key, inner in value.items():
            if key not in _NOT_REFERENCES and not key.startswith("configMap"):
                yield from _in_fields(inner, own, is_reference=bool(_FIELD.search(key)))
    elif is_reference:
        yield from _secret(value, namespace)
