"""
Validation of webhook configurations and APIServices.

Source: k8s.io/kubernetes, pkg/apis/admissionregistration/validation; k8s.io/kube-aggregator,
pkg/apis/apiregistration/validation.
"""

from cluster.api.validation.extension.admission_rules import validate_rule
from cluster.api.validation.extension.expressions import validate_match_conditions
from cluster.api.validation.extension.webhook_clients import review_versions, validate_client, validate_review_versions
from cluster.api.validation.rules import Errors, listed, mapping, named, one_of, text
from cluster.api.validation.selectors import validate_selector
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object


def validate_webhooks(configuration: Object) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, webhook in enumerate(listed(configuration, "webhooks")):
        path, name = f"webhooks[{index}]", text(webhook, "name")
        errors += _check_webhook(path, webhook)
        if name in seen:
            errors.append(field_errors.duplicate(f"{path}.name", name))
        seen.add(name)
    return errors


def _check_webhook(path: str, webhook: Object) -> Errors:
    errors = qualified_domain(f"{path}.name", text(webhook, "name"))
    for index, rule in enumerate(listed(webhook, "rules")):
        errors += validate_rule(f"{path}.rules[{index}]", rule)
    if (policy := webhook.get("failurePolicy")) is not None:
        errors += one_of(f"{path}.failurePolicy", policy, ("Fail", "Ignore"))
    if (policy := webhook.get("matchPolicy")) is not None:
        errors += one_of(f"{path}.matchPolicy", policy, ("Equivalent", "Exact"))
    effects = webhook.get("sideEffects")
    supported = ("None", "NoneOnDryRun")
    if effects is None:
        detail = "must specify one of None, NoneOnDryRun"
        errors.append(field_errors.required(f"{path}.sideEffects", detail))
    else:
        errors += one_of(f"{path}.sideEffects", effects, supported)
    seconds = webhook.get("timeoutSeconds")
    if seconds is not None and not 1 <= seconds <= 30:
        detail = "the timeout value must be between 1 and 30 seconds"
        errors.append(field_errors.invalid(f"{path}.timeoutSeconds", seconds, detail))
    for key in ("namespaceSelector", "objectSelector"):
        errors += validate_selector(f"{path}.{key}", webhook.get(key))
    errors += validate_client(f"{path}.clientConfig", mapping(webhook, "clientConfig"))
    versions = review_versions(webhook, "admissionReviewVersions")
    errors += validate_review_versions(f"{path}.admissionReviewVersions", versions, "must specify one of v1, v1beta1")
    if (policy := webhook.get("reinvocationPolicy")) is not None:
        errors += one_of(f"{path}.reinvocationPolicy", policy, ("IfNeeded", "Never"))
    return errors + validate_match_conditions(f"{path}.matchConditions", webhook)


def qualified_domain(path: str, name: str) -> Errors:
    """Require a fully qualified domain name with at least three segments."""
    if not name:
        return [field_errors.required(path)]
    if errors := names.dns_subdomain(name):
        return [field_errors.invalid(path, name, error) for error in errors]
    if len(name.split(".")) < 3:
        detail = "should be a domain with at least three segments separated by dots"
        return [field_errors.invalid(path, name, detail)]
    return []


def validate_api_service(api_service: Object) -> Errors:
    spec, name = mapping(api_service, "spec"), text(mapping(api_service, "metadata"), "name")
    group, version = text(spec, "group"), text(spec, "version")
    errors: Errors = []
    expected = f"{version}.{group}"
    if name and name != expected and not (not group and name == f"{version}."):
        detail = f'must be `spec.version+"."+spec.group`: "{expected}"'
        errors.append(field_errors.invalid("metadata.name", name, detail))
    if group:
        errors += named("spec.group", group, names.dns_subdomain)
    elif version != "v1":
        detail = "only v1 may have an empty group and it better be legacy kube"
        errors.append(field_errors.required("spec.group", detail))
    errors += named("spec.version", version, names.dns_1035_label)
    for key, limit in (("groupPriorityMinimum", 20_000), ("versionPriority", 1_000)):
        priority = spec.get(key) or 0
        if not 0 < priority <= limit:
            detail = f"must be positive and less than {limit}"
            errors.append(field_errors.invalid(f"spec.{key}", priority, detail))
    service = spec.get("service")
    if service is None:
        return errors + _validate_local_api_service(spec)
    errors += [field_errors.required(f"spec.service.{key}") for key in ("namespace", "name") if not text(service, key)]
    if not 1 <= (port := service.get("port", 443)) <= 65535:
        detail = "port is not valid: must be between 1 and 65535, inclusive"
        errors.append(field_errors.invalid("spec.service.port", port, detail))
    if spec.get("insecureSkipTLSVerify") and spec.get("caBundle"):
        detail = "may not be true if caBundle is present"
        errors.append(field_errors.invalid("spec.insecureSkipTLSVerify", True, detail))
    return errors


def _validate_local_api_service(spec: Object) -> Errors:
    errors: Errors = []
    if bundle := text(spec, "caBundle"):
        size = len(bundle) * 3 // 4 - bundle.count("=", -2)
        detail = "local APIServices may not have a caBundle"
        errors.append(field_errors.invalid("spec.caBundle", f"{size} bytes", detail))
    if spec.get("insecureSkipTLSVerify"):
        detail = "local APIServices may not have insecureSkipTLSVerify"
        errors.append(field_errors.invalid("spec.insecureSkipTLSVerify", True, detail))
    return errors
