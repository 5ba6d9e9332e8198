"""The apiserver's flags and files that result from the settings. Pure."""

from dataclasses import replace

import yaml

from inventory.field import flags_of
from inventory.model import ClusterSpec
from inventory.service_options.flags import FEATURE_GATES
from inventory.settings.host_file import HEADER, HostFile, stored_name
from inventory.settings.service_accounts import service_account_flags
from inventory.settings_model import Audit, Oidc, PodSecurity

AUDIT_LOG = "/var/log/hanse/audit/audit.log"
_AUDIT_POLICY = "/etc/kubernetes/audit-policy.yaml"
_ABAC_POLICY = "/etc/kubernetes/abac-policy.jsonl"
_ADMISSION = "/etc/kubernetes/admission.yaml"
_ADMISSION_FLAG = "admission-control-config-file"
_OIDC_CA = "/etc/kubernetes/oidc-ca.crt"

_DEFAULT_POLICY = f"""{HEADER}\
# Records who changed what and what users read, but no contents and no routine traffic of the cluster's services.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: None
    nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", /version, /metrics, "/openapi/*", "/api*"]
  - level: None
    resources:
      - {{group: coordination.k8s.io, resources: [leases]}}
      - {{group: "", resources: [events]}}
      - {{group: events.k8s.io, resources: [events]}}
  - level: None
    userGroups: ["system:nodes"]
    resources:
      - {{group: "", resources: [nodes/status, pods/status]}}
  - level: Metadata
    resources:
      - {{group: "", resources: [secrets, pods/exec, pods/attach, pods/portforward, nodes/proxy]}}
  - level: None
    userGroups: ["system:nodes", "system:serviceaccounts"]
    verbs: [get, list, watch]
  - level: None
    users: ["system:kube-controller-manager", "system:kube-scheduler", "system:kube-proxy"]
    verbs: [get, list, watch]
  - level: Metadata
"""


def audit_of(spec: ClusterSpec) -> Audit | None:
    """Return the audit settings in effect, or None if the cluster writes no audit log."""
    audit = spec.settings.audit or Audit()
    return audit if audit.enabled else None


def pod_security_of(spec: ClusterSpec) -> PodSecurity | None:
    """Return the levels of namespaces without labels, or None if the API server has no Pods or does not check them."""
    if spec.federation or "PodSecurity" in spec.settings.disabled_admission_plugins:
        return None
    levels = spec.settings.pod_security or PodSecurity()
    if levels == PodSecurity(enforce="privileged"):  # the API server's own default
        return None
    return replace(levels, enforce=levels.enforce or "baseline")


def feature_gates_of(spec: ClusterSpec) -> dict[str, bool]:
    return dict.fromkeys(FEATURE_GATES, True) | dict(spec.settings.feature_gates)


def apiserver_flags(spec: ClusterSpec) -> dict[str, str]:
    """Return the flags that follow, and so override, those in the unit's template."""
    settings = spec.settings
    flags = _oidc_flags(settings.oidc) if settings.oidc else {}
    for section in (spec.control_plane, settings, settings.service_accounts, settings.admission, spec.hardening):
        flags |= flags_of(section)
    flags |= service_account_flags(spec)
    if disabled_gates := [name for name, enabled in feature_gates_of(spec).items() if not enabled]:
        flags["feature-gates"] = ",".join(f"{name}=false" for name in disabled_gates)  # the apiserver enables the rest
    if audit := audit_of(spec):
        flags |= {"audit-policy-file": _AUDIT_POLICY, "audit-log-path": AUDIT_LOG, **flags_of(audit)}
    if settings.abac_policy:
        flags |= {"authorization-mode": "Node,RBAC,ABAC", "authorization-policy-file": _ABAC_POLICY}
    if settings.enabled_admission_plugins:
        flags["enable-admission-plugins"] = ",".join(("NodeRestriction", *settings.enabled_admission_plugins))
    if settings.disabled_admission_plugins:
        disabled = ("NetworkPoliciesUnenforced", *settings.disabled_admission_plugins)
        flags["disable-admission-plugins"] = ",".join(disabled)
    own = dict(settings.extra_args.get("apiserver", {}))
    if pod_security_of(spec) or settings.limits_event_rate:
        # The operator's own file replaces only the settings of the plugins that it names.
        flags[f"default-{_ADMISSION_FLAG}" if _ADMISSION_FLAG in own else _ADMISSION_FLAG] = _ADMISSION
    return flags | own


def apiserver_files(spec: ClusterSpec) -> list[HostFile]:
    settings, files = spec.settings, []
    if audit := audit_of(spec):
        own = HostFile(_AUDIT_POLICY, source=stored_name(audit.policy))
        files.append(own if audit.policy else HostFile(_AUDIT_POLICY, _DEFAULT_POLICY))
    if settings.abac_policy:
        files.append(HostFile(_ABAC_POLICY, source=stored_name(settings.abac_policy)))
    if settings.oidc and settings.oidc.ca:
        files.append(HostFile(_OIDC_CA, source=stored_name(settings.oidc.ca)))
    if pod_security_of(spec) or settings.limits_event_rate:
        files.append(HostFile(_ADMISSION, _admission_configuration(spec)))
    return files


def _oidc_flags(oidc: Oidc) -> dict[str, str]:
    flags = flags_of(oidc if oidc.groups_claim else replace(oidc, groups_prefix=""))
    return flags | ({"oidc-ca-file": _OIDC_CA} if oidc.ca else {})


def _pod_security_configuration(levels: PodSecurity) -> dict[str, object]:
    return {
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": levels.enforce, "audit": levels.audit, "warn": levels.warn},
        "exemptions": {"namespaces": sorted({"kube-system", *levels.exempt_namespaces})},
    }


def _admission_configuration(spec: ClusterSpec) -> str:
    levels = pod_security_of(spec)
    plugins = {"PodSecurity": _pod_security_configuration(levels)} if levels else {}
    if spec.settings.limits_event_rate:
        plugins["EventRateLimit"] = {
            "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1",
            "kind": "Configuration",
            "limits": [{"type": "Namespace", "qps": 50, "burst": 500}],
        }
    document = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AdmissionConfiguration",
        "plugins": [{"name": name, "configuration": configuration} for name, configuration in plugins.items()],
    }
    return HEADER + yaml.safe_dump(document, sort_keys=False)
