"""
Validation of apps and of ReplicationController.

Source: k8s.io/kubernetes, pkg/apis/apps/validation and pkg/apis/core/validation.
"""

from cluster.api.internal_types import shown
from cluster.api.validation import selectors
from cluster.api.validation.pods.pod_spec import validate_template, validate_template_metadata
from cluster.api.validation.rules import (
    IMMUTABLE,
    Errors,
    as_count,
    at_most_100_percent,
    immutable,
    listed,
    mapping,
    named,
    not_negative,
    percent_or_number,
    text,
)
from cluster.api.validation.selectors import in_order, is_empty, validate_selector
from cluster.api.validation.storage.persistent_claims import validate_claim_spec
from cluster.api.validation.workloads.templates import (
    MISMATCH,
    check_labels,
    check_long_running,
    validate_workload_selector,
)
from cluster.machinery import field_errors, names
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object

_STATEFUL_SET_FIXED = (
    "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', "
    "'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"
)
_STATEFUL_SET_MUTABLE = frozenset((
    "replicas", "ordinals", "template", "updateStrategy", "revisionHistoryLimit", "minReadySeconds",
    "persistentVolumeClaimRetentionPolicy",
))  # fmt: skip


def validate_deployment(deployment: Object) -> Errors:
    spec = mapping(deployment, "spec")
    errors = not_negative("spec.replicas", spec.get("replicas"))
    errors += _check_replica_template(spec)
    errors += _check_strategy(mapping(spec, "strategy"))
    errors += not_negative("spec.minReadySeconds", spec.get("minReadySeconds"))
    errors += not_negative("spec.revisionHistoryLimit", spec.get("revisionHistoryLimit"))
    deadline = spec.get("progressDeadlineSeconds")
    if deadline is not None:
        errors += not_negative("spec.progressDeadlineSeconds", deadline)
        if deadline <= (spec.get("minReadySeconds") or 0):
            detail = "must be greater than minReadySeconds"
            errors.append(field_errors.invalid("spec.progressDeadlineSeconds", deadline, detail))
    return errors


def _check_replica_template(spec: Object) -> Errors:
    usable, errors = validate_workload_selector(spec, "deployment")
    if not usable:
        return errors
    template = mapping(spec, "template")
    errors += check_labels(spec) + validate_template("spec.template", template)
    return errors + check_long_running(template, "ReplicaSet")


def _check_strategy(strategy: Object) -> Errors:
    path, rolling = "spec.strategy", strategy.get("rollingUpdate")
    match text(strategy, "type"):
        case "Recreate":
            if rolling is None:
                return []
            detail = "may not be specified when strategy `type` is 'Recreate'"
            return [field_errors.forbidden(f"{path}.rollingUpdate", detail)]
        case "RollingUpdate":
            return _check_rolling_update(f"{path}.rollingUpdate", rolling or {})
        case _:
            supported = ("Recreate", "RollingUpdate")
            return [field_errors.not_supported(path, shown("apps.DeploymentStrategy", strategy), supported)]


def _check_rolling_update(path: str, rolling: Object) -> Errors:
    unavailable, surge = rolling.get("maxUnavailable"), rolling.get("maxSurge")
    errors = percent_or_number(f"{path}.maxUnavailable", unavailable)
    errors += percent_or_number(f"{path}.maxSurge", surge)
    if not as_count(unavailable) and not as_count(surge):
        detail = "may not be 0 when `maxSurge` is 0"
        errors.append(field_errors.invalid(f"{path}.maxUnavailable", unavailable, detail))
    return errors + at_most_100_percent(f"{path}.maxUnavailable", unavailable)


def validate_deployment_update(new: Object, old: Object) -> Errors:
    return validate_deployment(new) + _check_selector_unchanged(new, old)


def _check_selector_unchanged(new: Object, old: Object) -> Errors:
    after, before = (selectors.shown(mapping(workload, "spec").get("selector")) for workload in (new, old))
    return immutable("spec.selector", after, before)


def validate_replica_set(replica_set: Object) -> Errors:
    spec = mapping(replica_set, "spec")
    errors = not_negative("spec.replicas", spec.get("replicas"))
    errors += not_negative("spec.minReadySeconds", spec.get("minReadySeconds"))
    return errors + _check_replica_template(spec)


def validate_replica_set_update(new: Object, old: Object) -> Errors:
    return validate_replica_set(new) + _check_selector_unchanged(new, old)


def validate_replication_controller(controller: Object) -> Errors:
    spec = mapping(controller, "spec")
    errors = not_negative("spec.minReadySeconds", spec.get("minReadySeconds"))
    selector = mapping(spec, "selector")
    if not selector:
        errors.append(field_errors.required("spec.selector"))
    errors += not_negative("spec.replicas", spec.get("replicas"))
    template = spec.get("template")
    if template is None:
        return [*errors, field_errors.required("spec.template")]
    labels = mapping(template, "metadata").get("labels")
    if any((labels or {}).get(key) != value for key, value in selector.items()):
        errors.append(field_errors.invalid("spec.template.metadata.labels", labels, MISMATCH))
    errors += validate_template("spec.template", template)
    return errors + check_long_running(template, "ReplicationController")


def validate_stateful_set(stateful_set: Object) -> Errors:
    spec = mapping(stateful_set, "spec")
    errors = _check_stateful_spec(spec)
    for index, claim in enumerate(listed(spec, "volumeClaimTemplates")):
        errors += validate_claim_spec(f"spec.volumeClaimTemplates[{index}].spec", mapping(claim, "spec"))
    return errors + _check_stateful_pods(spec, new=True)


def _check_stateful_spec(spec: Object) -> Errors:
    policy = text(spec, "podManagementPolicy")
    errors: Errors = []
    if not policy:
        errors.append(field_errors.required("spec.podManagementPolicy"))
    elif policy not in ("OrderedReady", "Parallel"):
        detail = "must be 'OrderedReady' or 'Parallel'"
        errors.append(field_errors.invalid("spec.podManagementPolicy", policy, detail))
    errors += _check_stateful_strategy("spec.updateStrategy", mapping(spec, "updateStrategy"))
    return errors + _check_retention("spec.persistentVolumeClaimRetentionPolicy", spec)


def _check_stateful_pods(spec: Object, *, new: bool, validate_pod_template: bool = True) -> Errors:
    """Validate counts, selector and template. An existing invalid service name or template is tolerated."""
    errors = not_negative("spec.replicas", spec.get("replicas"))
    errors += not_negative("spec.minReadySeconds", spec.get("minReadySeconds"))
    errors += not_negative("spec.ordinals.start", mapping(spec, "ordinals").get("start"))
    if new and (service := text(spec, "serviceName")):
        errors += named("spec.serviceName", service, names.dns_label)
    usable, faults = validate_workload_selector(spec, "statefulset", unusable="")
    errors += faults
    if usable:
        template = _with_claims(spec)
        errors += check_labels(spec)
        if validate_pod_template:
            errors += validate_template("spec.template", template)
        errors += validate_template_metadata("spec.template", template)
    return errors + check_long_running(mapping(spec, "template"), "StatefulSet")


def _with_claims(spec: Object) -> Object:
    """Return the template as the controller will use it: with a volume per claim, and no hostname or subdomain."""
    template = mapping(spec, "template")
    pod = {key: value for key, value in mapping(template, "spec").items() if key not in ("hostname", "subdomain")}
    claims = [text(mapping(claim, "metadata"), "name") for claim in listed(spec, "volumeClaimTemplates")]
    if claims:
        claim_volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in dict.fromkeys(claims)]
        pod["volumes"] = claim_volumes + [v for v in listed(pod, "volumes") if text(v, "name") not in claims]
    return {**template, "spec": pod}


def _check_stateful_strategy(path: str, strategy: Object) -> Errors:
    rolling = strategy.get("rollingUpdate")
    match text(strategy, "type"):
        case "":
            return [field_errors.required(path)]
        case "OnDelete":
            if rolling is None:
                return []
            detail = "only allowed for updateStrategy 'RollingUpdate'"
            value = shown("apps.RollingUpdateStatefulSetStrategy", rolling)
            return [field_errors.invalid(f"{path}.rollingUpdate", value, detail)]
        case "RollingUpdate":
            return _check_stateful_rolling(f"{path}.rollingUpdate", rolling or {})
        case _:
            value = shown("apps.StatefulSetUpdateStrategy", strategy)
            return [field_errors.invalid(path, value, "must be 'RollingUpdate' or 'OnDelete'")]


def _check_stateful_rolling(path: str, rolling: Object) -> Errors:
    errors = not_negative(f"{path}.partition", rolling.get("partition"))
    unavailable = rolling.get("maxUnavailable")
    if unavailable is not None:
        errors += percent_or_number(f"{path}.maxUnavailable", unavailable)
        if not as_count(unavailable):
            errors.append(field_errors.invalid(f"{path}.maxUnavailable", unavailable, "cannot be 0"))
        errors += at_most_100_percent(f"{path}.maxUnavailable", unavailable)
    return errors


def _check_retention(path: str, spec: Object) -> Errors:
    policy = spec.get("persistentVolumeClaimRetentionPolicy")
    if policy is None:
        return []
    return [
        field_errors.not_supported(f"{path}.{key}", text(policy, key), ("Retain", "Delete"))
        for key in ("whenDeleted", "whenScaled")
        if text(policy, key) not in ("Delete", "Retain")
    ]


def validate_stateful_set_update(new: Object, old: Object) -> Errors:
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    sound = new_spec.get("template") == old_spec.get("template") or not (
        _check_stateful_spec(old_spec) + _check_stateful_pods(old_spec, new=False)
    )
    errors = _check_stateful_spec(new_spec) + _check_stateful_pods(new_spec, new=False, validate_pod_template=sound)
    if _immutable_fields(new_spec) != _immutable_fields(old_spec):
        errors.append(field_errors.forbidden("spec", _STATEFUL_SET_FIXED))
    return errors


def _immutable_fields(spec: Object) -> Object:
    return {key: value for key, value in spec.items() if key not in _STATEFUL_SET_MUTABLE and value}


def validate_daemon_set(daemon_set: Object) -> Errors:
    spec = mapping(daemon_set, "spec")
    selector, template = spec.get("selector"), mapping(spec, "template")
    faults = validate_selector("spec.selector", selector)
    errors = faults if faults else check_labels(spec)
    if selector is not None and is_empty(selector):
        errors.append(
            field_errors.invalid("spec.selector", in_order(selector), "empty selector is invalid for daemonset")
        )
    errors += validate_template("spec.template", template) + check_long_running(template, "DaemonSet")
    errors += not_negative("spec.minReadySeconds", spec.get("minReadySeconds"))
    errors += _check_daemon_strategy("spec.updateStrategy", mapping(spec, "updateStrategy"))
    return errors + not_negative("spec.revisionHistoryLimit", spec.get("revisionHistoryLimit"))


def _check_daemon_strategy(path: str, strategy: Object) -> Errors:
    match text(strategy, "type"):
        case "OnDelete":
            return []
        case "RollingUpdate":
            rolling = strategy.get("rollingUpdate")
            if rolling is None:
                return [field_errors.required(f"{path}.rollingUpdate")]
            return _check_daemon_rolling(f"{path}.rollingUpdate", rolling)
        case _:
            supported = ("RollingUpdate", "OnDelete")
            return [field_errors.not_supported(path, shown("apps.DaemonSetUpdateStrategy", strategy), supported)]


def _check_daemon_rolling(path: str, rolling: Object) -> Errors:
    """Require that exactly one of maxUnavailable and maxSurge is non-zero."""
    unavailable, surge = rolling.get("maxUnavailable"), rolling.get("maxSurge")
    errors = percent_or_number(f"{path}.maxUnavailable", unavailable)
    errors += percent_or_number(f"{path}.maxSurge", surge)
    errors += at_most_100_percent(f"{path}.maxUnavailable", unavailable) + at_most_100_percent(
        f"{path}.maxSurge", surge
    )
    if as_count(unavailable) and as_count(surge):
        detail = "may not be set when maxUnavailable is non-zero"
        errors.append(field_errors.invalid(f"{path}.maxSurge", surge, detail))
    elif not as_count(unavailable) and not as_count(surge):
        errors.append(field_errors.required(f"{path}.maxUnavailable", "cannot be 0 when maxSurge is 0"))
    return errors


def validate_daemon_set_update(new: Object, old: Object) -> Errors:
    return _check_selector_unchanged(new, old) + validate_daemon_set(new)


def validate_controller_revision(revision: Object) -> Errors:
    errors, data = not_negative("revision", revision.get("revision")), revision.get("data")
    if data is None:
        errors.append(field_errors.required("data", "data is mandatory"))
    elif not isinstance(data, dict):
        errors.append(field_errors.required("data", "data must be a valid JSON object"))
    return errors


def validate_controller_revision_update(new: Object, old: Object) -> Errors:
    """Require unchanged data. Its type differs if only one side was submitted with whitespace."""
    errors, data, before = not_negative("revision", new.get("revision")), new.get("data"), old.get("data")
    if type(data) is not type(before) or not json_equal(data, before):
        errors.append(field_errors.invalid("data", data, IMMUTABLE))
    return errors
