"""Finds out why the API server refuses a controller's Pods, from the cause in the controller's Event. Pure."""

import json
from collections.abc import Sequence
from dataclasses import replace
from itertools import product

from cluster.api.pod_security import PRIVILEGED, label_command, level_of
from cluster.api.quota import Usage
from cluster.api.resources import NAMESPACES, named
from cluster.controller_manager.policy.resource_quota import QUOTAS
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import Fault, created_at, kubectl, owner_note, ref_to
from cluster.controller_manager.problems.workloads.sources import REPEATED_WITHIN, WEBHOOKS, warnings_about
from cluster.data.kinds import MANAGED
from cluster.machinery.causes import Cause
from cluster.machinery.objects import Object, labels_of, name_of
from cluster.machinery.quantity import Quantity
from cluster.problems import Ref
from cluster.shell_quoting import shell_command

LIMIT_RANGES = named("limitranges")
WEBHOOK = "AdmissionWebhook"
_MISSING = "Create it, or correct its name in the Pod template."
_REFUSALS = {
    "LimitRange": ("LimitRange {name} refuses its resources.", "Change the requests and limits, or the LimitRange."),
    "QuotaNeedsResources": ("ResourceQuota {name} requires each container to set {detail}.", "Set them."),
    "MissingServiceAccount": ("ServiceAccount {name} does not exist.", _MISSING),
    "MissingPriorityClass": ("PriorityClass {name} does not exist.", _MISSING),
    "MissingRuntimeClass": ("RuntimeClass {name} does not exist.", _MISSING),
    "WebhookDenied": ("The admission webhook {name} denies it.", "The Events have the webhook's reason."),
}


def refusal_fault(observed: Observed, creator: Object, created: Sequence[Object], missing: int) -> Fault | None:
    """Return why `creator` cannot add `missing` objects to those that it has created. None if that has ended."""
    progress = max(map(created_at, created), default=0.0)
    recent = max(progress, observed.now.timestamp() - REPEATED_WITHIN)
    failures = [each for each in warnings_about(observed, creator, ("FailedCreate",)) if each.last >= recent]
    if not failures:
        return None
    cause = failures[0].cause if failures[0].cause.reason else _low_default_limit(observed, creator)
    fault = _explained(observed, ref_to(creator["kind"], creator), cause, missing)
    return fault and replace(fault, since=max(progress, min(each.first for each in failures)))


def _low_default_limit(observed: Observed, creator: Object) -> Cause:
    """A default limit below a container's request makes the Pod invalid, so admission does not name the LimitRange."""
    containers = (creator["spec"].get("template") or {}).get("spec", {}).get("containers") or ()
    for limit_range in observed.all(LIMIT_RANGES, creator["metadata"]["namespace"]):
        for item, container in product(limit_range["spec"].get("limits") or (), containers):
            own, defaults = container.get("resources") or {}, item.get("default") or {}
            for name in defaults.keys() - (own.get("limits") or {}).keys():
                if Quantity.parse(defaults[name]) < Quantity.parse((own.get("requests") or {}).get(name, "0")):
                    return Cause("LimitRange", name_of(limit_range))
    return Cause("")


def _explained(observed: Observed, creator: Ref, cause: Cause, missing: int) -> Fault | None:
    describe = kubectl("describe", creator)
    if cause.reason == "Quota" and (charge := _amounts(cause.detail)):
        needs = {name: Quantity(amount.nanos * missing, amount.form) for name, amount in charge.items()}
        return quota_fault(observed, Ref(QUOTAS.kind, creator.namespace, cause.name), needs)
    if cause.reason == "PodSecurity":
        return _pod_security(observed, creator.namespace, cause)
    if cause.reason == "WebhookDown":
        text, remedy = f"The admission webhook {cause.name} does not respond.", "Repair the webhook, or remove it."
        fault = Fault(cause.reason, text, remedy, describe, culprit=Ref(WEBHOOK, name=cause.name))
        return fault if webhook_named(observed, cause.name) else None
    if cause.reason not in _REFUSALS:
        return Fault(
            "Refused", "The API server refuses its Pods.", "The Events have the reason.", describe, is_in_template=True
        )
    text, remedy = _REFUSALS[cause.reason]
    text = text.format(name=cause.name, detail=cause.detail.replace(",", ", "))
    return Fault(cause.reason, text, remedy, describe, is_in_template=True)


def _amounts(detail: str) -> Usage:
    try:
        return {name: Quantity.parse(amount) for name, amount in (each.split("=") for each in detail.split(","))}
    except ValueError:  # a user has written the Event
        return {}


def quota_fault(observed: Observed, about: Ref, needs: Usage) -> Fault | None:
    """Return None if the quota has room for `needs`."""
    quota = observed.get(QUOTAS, about.name, about.namespace)
    if quota is None:
        return None
    hard, used = quota["spec"].get("hard") or {}, (quota.get("status") or {}).get("used") or {}
    totals = {name: Quantity.parse(used.get(name, "0")) + needs[name] for name in sorted(needs) if name in hard}
    raised = {name: str(total) for name, total in totals.items() if Quantity.parse(hard[name]) < total}
    if not raised:
        return None
    text = f"ResourceQuota {about.name} allows no more {' and '.join(raised)}."
    remedy, command = "Raise the quota, or use less in the namespace.", kubectl("describe", about)
    if note := owner_note(quota):
        remedy += f" {note}"
    else:
        command = kubectl("patch", about, "--type=merge", "--patch", json.dumps({"spec": {"hard": raised}}))
    return Fault("Quota", text, remedy, command, culprit=about, needs=needs)


def _pod_security(observed: Observed, name: str, cause: Cause) -> Fault | None:
    namespace = observed.get(NAMESPACES, name) or {}
    if level_of(namespace) not in ("", cause.name):
        return None
    needed = "baseline" if cause.detail == "baseline" != cause.name else PRIVILEGED
    text = f"The Pod Security level {cause.name} of the namespace refuses its Pods."
    remedy = f"Remove the settings that the Events name. If you trust the workload, allow the level {needed} instead"
    if labels_of(namespace).get(MANAGED) == "true":
        remedy += f", by running this at the federation: {label_command(name, needed)}"
        return Fault(
            "PodSecurity", text, remedy, shell_command("kubectl", "events", "--namespace", name, "--types=Warning")
        )
    return Fault("PodSecurity", text, f"{remedy}.", label_command(name, needed))


def webhook_named(observed: Observed, name: str) -> tuple[Ref, Object] | None:
    """Return the configuration that has an admission webhook, and the webhook."""
    for kind in WEBHOOKS:
        for configuration in observed.all(kind):
            for webhook in configuration.get("webhooks") or ():
                if webhook["name"] == name:
                    return ref_to(kind.kind, configuration), webhook
    return None
