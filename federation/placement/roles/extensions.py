"""Recognizes the objects that extend a cluster's API, and the workloads that serve them. Pure."""

from collections.abc import Collection, Iterator

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.placement.workloads import pod_template

_ADMISSION, RBAC = "admissionregistration.k8s.io", "rbac.authorization.k8s.io"
CALLERS = frozenset(
    [
        (_ADMISSION, "ValidatingWebhookConfiguration"),
        (_ADMISSION, "MutatingWebhookConfiguration"),
        ("apiregistration.k8s.io", "APIService"),
    ]
)
"""Kinds that make a member's API server call a Service, and break that member if the Service has no Pods."""
BINDINGS = frozenset([(RBAC, "RoleBinding"), (RBAC, "ClusterRoleBinding")])
ROLES = frozenset([(RBAC, "Role"), (RBAC, "ClusterRole")])


def called_services(template: Object) -> frozenset[Ref]:
    """Return the Services of a webhook configuration, an APIService or a CRD's conversion webhook."""
    spec = template.get("spec") or {}
    conversion = (spec.get("conversion") or {}).get("webhook") or {}
    configurations = (
        spec,
        *(caller.get("clientConfig") or {} for caller in (conversion, *(template.get("webhooks") or ()))),
    )
    services = (configuration["service"] for configuration in configurations if configuration.get("service"))
    return frozenset(Ref("", "Service", service["namespace"], service["name"]) for service in services)


def selects(service: Object, workload: Object) -> bool:
    """Return whether a Service selects the Pods of a workload in its namespace."""
    selector = (service.get("spec") or {}).get("selector") or {}
    labels = ((pod_template(workload) or {}).get("metadata") or {}).get("labels") or {}
    return bool(selector) and all(labels.get(key) == value for key, value in selector.items())


def account_of(workload: Object) -> Ref:
    name = ((pod_template(workload) or {}).get("spec") or {}).get("serviceAccountName") or "default"
    return Ref("", "ServiceAccount", workload["metadata"].get("namespace") or "", name)


def bound_accounts(binding: Object) -> Iterator[Ref]:
    namespace = binding["metadata"].get("namespace") or ""
    for subject in binding.get("subjects") or ():
        if subject["kind"] == "ServiceAccount":
            yield Ref("", "ServiceAccount", subject.get("namespace") or namespace, subject["name"])


def bound_role(binding: Object) -> Ref:
    role = binding["roleRef"]
    namespace = binding["metadata"].get("namespace") or ""
    return Ref(RBAC, role["kind"], namespace if role["kind"] == "Role" else "", role["name"])


def is_controller_role(role: Object, custom_groups: Collection[str]) -> bool:
    """Return whether a role explicitly allows to reconcile custom resources of these API groups, or Ingresses."""
    verbs: dict[str, set[str]] = {}
    for rule in role.get("rules") or ():
        if "ingresses/status" in (rule.get("resources") or ()):
            return True
        for group in rule.get("apiGroups") or ():
            if group in custom_groups:
                verbs.setdefault(group, set()).update(rule.get("verbs") or ())
    return any(
        "*" in granted or ("watch" in granted and not granted.isdisjoint(("update", "patch")))
        for granted in verbs.values()
    )
