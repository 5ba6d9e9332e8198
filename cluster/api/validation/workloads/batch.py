"""
Validation of Jobs and CronJobs.

Source: k8s.io/kubernetes, pkg/apis/batch/validation.
"""

import re
import zoneinfo

from cluster.api.internal_types import shown
from cluster.api.validation import selectors
from cluster.api.validation.pods.pod_spec import validate_template
from cluster.api.validation.rules import (
    Errors,
    copy_field,
    domain_prefixed_path,
    immutable,
    listed,
    mapping,
    not_negative,
    one_of,
    text,
)
from cluster.api.validation.selectors import in_order, validate_selector
from cluster.api.validation.workloads.job_policies import validate_failure_policy, validate_success_policy
from cluster.api.validation.workloads.templates import check_labels, selector_matches
from cluster.machinery import field_errors, names
from cluster.machinery.cron_schedule import CronError, Schedule
from cluster.machinery.objects import Object, copy_object

_NAME_LIMIT = 52
_MANAGER_LIMIT = 63
_INDEXED_PARALLELISM = 100_000
_MANY_COMPLETIONS, _MANY_PARALLEL, _MANY_FAILED = 100_000, 10_000, 10_000
_COUNTS = (
    "parallelism",
    "completions",
    "activeDeadlineSeconds",
    "backoffLimit",
    "ttlSecondsAfterFinished",
    "backoffLimitPerIndex",
    "maxFailedIndexes",
)
_INDEXED_ONLY = "requires indexed completion mode"
_LABELS = ("controller-uid", "job-name", "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name")
_ZONE_PART = re.compile(r"[A-Za-z.\-_0-9+]{1,14}")
_FIXED = ("completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy")
_FIXED_TYPES = {"podFailurePolicy": "*batch.PodFailurePolicy", "successPolicy": "*batch.SuccessPolicy"}


def validate_job(job: Object) -> Errors:
    """Validate a Job. If the client set no selector, the registry strategy has already generated one."""
    metadata, spec = mapping(job, "metadata"), mapping(job, "spec")
    errors = _check_generated(metadata, spec)
    errors += _check_spec_and_selector(spec)
    completions = spec.get("completions") or 0
    if spec.get("completionMode") == "Indexed" and completions > 0:
        last = f"{text(metadata, 'name')}-{completions - 1}"
        if names.dns_label(last):
            detail = f"will not able to create pod with invalid DNS label: {last}"
            errors.append(field_errors.invalid("metadata.name", text(metadata, "name"), detail))
    return errors


def _check_generated(metadata: Object, spec: Object) -> Errors:
    """Check that the generated selector and labels have the values that the server assigns."""
    selector = spec.get("selector")
    if spec.get("manualSelector") or selector is None:
        return []
    uid, name = text(metadata, "uid"), text(metadata, "name")
    expected = dict(zip(_LABELS, (uid, name, uid, name), strict=True))
    labels = mapping(mapping(mapping(spec, "template"), "metadata"), "labels")
    errors: Errors = []
    for key, value in expected.items():
        field_path, detail = f"spec.template.metadata.labels[{key}]", f"must be '{value}'"
        if key not in labels:
            errors.append(field_errors.required(field_path, detail))
        elif labels[key] != value:
            errors.append(field_errors.invalid(field_path, dict(sorted(labels.items())), detail))
    if not validate_selector("", selector) and not selector_matches(selector, expected):
        errors.append(field_errors.invalid("spec.selector", in_order(selector), "`selector` not auto-generated"))
    return errors


def _check_spec_and_selector(spec: Object) -> Errors:
    errors = _check_job_spec("spec", spec)
    selector = spec.get("selector")
    if selector is None:
        return [*errors, field_errors.required("spec.selector"), *check_labels(spec)]
    faults = validate_selector("spec.selector", selector)
    return errors + (faults or check_labels(spec))


def _check_job_spec(path: str, spec: Object) -> Errors:
    errors: Errors = []
    for key in _COUNTS:
        errors += not_negative(f"{path}.{key}", spec.get(key))
    if spec.get("maxFailedIndexes") is not None and spec.get("backoffLimitPerIndex") is None:
        errors.append(field_errors.required(f"{path}.backoffLimitPerIndex", "when maxFailedIndexes is specified"))
    if (manager := spec.get("managedBy")) is not None:
        errors += domain_prefixed_path(f"{path}.managedBy", manager)
        if len(manager) > _MANAGER_LIMIT:
            errors.append(field_errors.too_long(f"{path}.managedBy", _MANAGER_LIMIT))
    errors += _check_mode(path, spec)
    policy, success = spec.get("podFailurePolicy"), spec.get("successPolicy")
    if policy is not None:
        errors += validate_failure_policy(f"{path}.podFailurePolicy", policy, spec)
    if success is not None:
        field_path = f"{path}.successPolicy"
        if spec.get("completionMode") != "Indexed":
            errors.append(field_errors.invalid(field_path, shown("batch.SuccessPolicy", success), _INDEXED_ONLY))
        else:
            errors += validate_success_policy(field_path, success, spec.get("completions"))
    if (replacement := spec.get("podReplacementPolicy")) is not None:
        supported = ("Failed",) if policy is not None else ("Failed", "TerminatingOrFailed")
        errors += one_of(f"{path}.podReplacementPolicy", replacement, supported)
    errors += validate_template(f"{path}.template", mapping(spec, "template"))
    return errors + _check_restart_policy(f"{path}.template.spec.restartPolicy", spec)


def _check_mode(path: str, spec: Object) -> Errors:
    mode = spec.get("completionMode")
    errors = one_of(f"{path}.completionMode", mode, ("NonIndexed", "Indexed")) if mode is not None else []
    completions, parallelism = spec.get("completions"), spec.get("parallelism") or 0
    failed, per_index = spec.get("maxFailedIndexes"), spec.get("backoffLimitPerIndex")
    if mode in (None, "NonIndexed"):
        return errors + [
            field_errors.invalid(f"{path}.{key}", spec[key], _INDEXED_ONLY)
            for key in ("backoffLimitPerIndex", "maxFailedIndexes")
            if spec.get(key) is not None
        ]
    if mode != "Indexed":
        return errors
    if completions is None:
        errors.append(field_errors.required(f"{path}.completions", "when completion mode is Indexed"))
    if parallelism > _INDEXED_PARALLELISM:
        detail = f"must be less than or equal to {_INDEXED_PARALLELISM} when completion mode is Indexed"
        errors.append(field_errors.invalid(f"{path}.parallelism", parallelism, detail))
    if completions is not None and failed is not None and failed > completions:
        detail = "must be less than or equal to completions"
        errors.append(field_errors.invalid(f"{path}.maxFailedIndexes", failed, detail))
    if failed is not None and failed > _INDEXED_PARALLELISM:
        detail = f"must be less than or equal to {_INDEXED_PARALLELISM}"
        errors.append(field_errors.invalid(f"{path}.maxFailedIndexes", failed, detail))
    if completions is None or completions <= _MANY_COMPLETIONS or per_index is None:
        return errors
    if failed is None:
        detail = f"must be specified when completions is above {_MANY_COMPLETIONS}"
        errors.append(field_errors.required(f"{path}.maxFailedIndexes", detail))
    for key, value, most in (("parallelism", parallelism, _MANY_PARALLEL), ("maxFailedIndexes", failed, _MANY_FAILED)):
        if value is not None and value > most:
            detail = (
                f"must be less than or equal to {most} when completions are above {_MANY_COMPLETIONS} "
                "and used with backoff limit per index"
            )
            errors.append(field_errors.invalid(f"{path}.{key}", value, detail))
    return errors


def _check_restart_policy(path: str, spec: Object) -> Errors:
    policy = text(mapping(mapping(spec, "template"), "spec"), "restartPolicy")
    if policy in ("", "Always"):
        return [field_errors.required(path, 'valid values: "OnFailure", "Never"')]
    if policy not in ("OnFailure", "Never"):
        return [field_errors.not_supported(path, policy, ("OnFailure", "Never"))]
    if spec.get("podFailurePolicy") is not None and policy != "Never":
        detail = 'only "Never" is supported when podFailurePolicy is specified'
        return [field_errors.invalid(path, policy, detail)]
    return []


def _may_change_template(old: Object) -> bool:
    """Return whether the Job is suspended and idle, so that its scheduling directives and resources may change."""
    spec, status = mapping(old, "spec"), mapping(old, "status")
    waits = any(
        text(condition, "type") == "Suspended" and text(condition, "status") == "True"
        for condition in listed(status, "conditions")
    )
    return bool(spec.get("suspend")) and (not status.get("startTime") or waits) and not status.get("active")


def _with_directives(template: Object, wanted: Object) -> Object:
    """Return `template` with the mutable scheduling directives copied from `wanted`."""
    updated = copy_object(template)
    spec, wanted_spec = updated.setdefault("spec", {}), mapping(wanted, "spec")
    for key in ("nodeSelector", "tolerations", "schedulingGates"):
        copy_field(spec, wanted_spec, key)
    copy_field(updated.setdefault("metadata", {}), mapping(wanted, "metadata"), "labels")
    copy_field(updated["metadata"], mapping(wanted, "metadata"), "annotations")
    affinity = dict(mapping(spec, "affinity"))
    copy_field(affinity, mapping(wanted_spec, "affinity"), "nodeAffinity")
    copy_field(spec, {"affinity": affinity} if affinity or "affinity" in wanted_spec else {}, "affinity")
    for key in ("containers", "initContainers"):
        after, before = listed(wanted_spec, key), listed(spec, key)
        if len(after) == len(before):
            for container, requested in zip(before, after, strict=True):
                if container.get("name") == requested.get("name"):
                    copy_field(container, requested, "resources")
    return updated


def validate_job_update(new: Object, old: Object) -> Errors:
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    errors = validate_job(new) + _check_spec_and_selector(new_spec)
    errors += _check_completions(new_spec, old_spec)
    selector, previous = (selectors.shown(spec.get("selector")) for spec in (new_spec, old_spec))
    errors += immutable("spec.selector", selector, previous)
    after, before = mapping(new_spec, "template"), mapping(old_spec, "template")
    if _may_change_template(old):
        before = _with_directives(before, after)
        if after != before:
            pods = shown("core.PodSpec", mapping(after, "spec"))
            errors.append(field_errors.invalid("spec.template.spec", pods, "field is immutable"))
    elif after != before:
        errors.append(field_errors.invalid("spec.template", shown("core.PodTemplateSpec", after), "field is immutable"))
    for key in _FIXED:
        value, previous = new_spec.get(key), old_spec.get(key)
        if value != previous:
            value = shown(_FIXED_TYPES[key], value) if key in _FIXED_TYPES else value
            errors.append(field_errors.invalid(f"spec.{key}", value, "field is immutable"))
    return errors


def _check_completions(new: Object, old: Object) -> Errors:
    after, before = new.get("completions"), old.get("completions")
    if new.get("completionMode") != "Indexed":
        return immutable("spec.completions", after, before)
    if after == before or after is None or after == new.get("parallelism"):
        return []
    return [field_errors.invalid("spec.completions", after, "can only be modified in tandem with spec.parallelism")]


def validate_cron_job(cron_job: Object) -> Errors:
    errors = _check_cron_job(cron_job, None)
    name = text(mapping(cron_job, "metadata"), "name")
    if len(name) > _NAME_LIMIT:  # Job names add an 11-character suffix
        detail = f"must be no more than {_NAME_LIMIT} characters"
        errors.append(field_errors.invalid("metadata.name", name, detail))
    return errors


def validate_cron_job_update(new: Object, old: Object) -> Errors:
    return _check_cron_job(new, mapping(old, "spec"))


def _check_cron_job(cron_job: Object, old: Object | None) -> Errors:
    """Validate a CronJob. Values that are unchanged from the `old` spec are tolerated."""
    spec = mapping(cron_job, "spec")
    schedule, zone = text(spec, "schedule"), spec.get("timeZone")
    errors = _check_schedule(schedule, zone, old) if schedule else [field_errors.required("spec.schedule")]
    errors += not_negative("spec.startingDeadlineSeconds", spec.get("startingDeadlineSeconds"))
    if old is None or old.get("timeZone") != zone:
        errors += _check_time_zone("spec.timeZone", zone)
    policy = text(spec, "concurrencyPolicy")
    errors += (
        one_of("spec.concurrencyPolicy", policy, ("Allow", "Forbid", "Replace"))
        if policy
        else [field_errors.required("spec.concurrencyPolicy")]
    )
    job = mapping(mapping(spec, "jobTemplate"), "spec")
    errors += _check_job_spec("spec.jobTemplate.spec", job)
    if job.get("selector") is not None:
        detail = "`selector` will be auto-generated"
        errors.append(field_errors.invalid("spec.jobTemplate.spec.selector", job["selector"], detail))
    if job.get("manualSelector"):
        errors.append(field_errors.not_supported("spec.jobTemplate.spec.manualSelector", True, ("nil", "false")))
    for key in ("successfulJobsHistoryLimit", "failedJobsHistoryLimit"):
        errors += not_negative(f"spec.{key}", spec.get(key))
    return errors


def _check_schedule(schedule: str, zone: str | None, old: Object | None) -> Errors:
    errors: Errors = []
    try:
        Schedule.parse(schedule)
    except CronError as error:
        errors.append(field_errors.invalid("spec.schedule", schedule, str(error)))
    if "TZ" not in schedule:
        return errors
    if "TZ" not in text(old or {}, "schedule"):
        detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"
        errors.append(field_errors.invalid("spec.schedule", schedule, detail))
    elif zone is not None:
        detail = "cannot use both timeZone field and TZ or CRON_TZ in schedule"
        errors.append(field_errors.invalid("spec.schedule", schedule, detail))
    return errors


def _check_time_zone(path: str, zone: str | None) -> Errors:
    if zone is None:
        return []
    if not zone:
        return [field_errors.invalid(path, zone, "timeZone must be nil or non-empty string")]
    for part in zone.split("/"):
        if part in (".", "..") or part.startswith("-") or not _ZONE_PART.fullmatch(part):
            return [field_errors.invalid(path, zone, f"unknown time zone {zone}")]
    if zone.lower() == "local":
        detail = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"
        errors = [field_errors.invalid(path, zone, detail)]
        return errors if zone == "Local" else [*errors, field_errors.invalid(path, zone, f"unknown time zone {zone}")]
    try:
        zoneinfo.ZoneInfo(zone)
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        return [field_errors.invalid(path, zone, f"unknown time zone {zone}")]
    return []
