"""Turns the outages of workloads into problems, with one problem for a cause that several of them share. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from cluster.api.quota import ZERO
from cluster.api.resources import SERVICES
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.containers import frequent_restarts
from cluster.controller_manager.problems.workloads.faults import Fault, changed_at, kubectl, ref_to
from cluster.controller_manager.problems.workloads.outages import DEGRADED, DOWN, Outage, outages_in
from cluster.controller_manager.problems.workloads.owners import Workload, owners_in
from cluster.controller_manager.problems.workloads.pods import eviction_fault
from cluster.controller_manager.problems.workloads.refusals import WEBHOOK, quota_fault, webhook_named
from cluster.machinery.objects import Object, labels_of, name_of
from cluster.problems import Problem, Ref, Severity

_SHARED = {"ResourceQuota": "QuotaExceeded", WEBHOOK: "AdmissionWebhookDown"}
_EVICTIONS_WITHIN = 1800.0


def find_outages(observed: Observed) -> Iterator[Problem]:
    outages = observed.shared(reported_outages)
    sharing: dict[Ref, list[Outage]] = defaultdict(list)
    for outage in outages:
        if outage.fault.culprit:
            sharing[outage.fault.culprit].append(outage)
    shared = {culprit: group for culprit, group in sharing.items() if group[1:] or culprit.kind == WEBHOOK}
    for culprit, group in shared.items():
        yield _shared_problem(observed, culprit, group)
    for outage in outages:
        blamed = outage.fault.culprit
        fault = replace(outage.fault, caused_by=blamed) if blamed in shared else outage.fault
        yield problem_of(outage._replace(fault=fault))
    for workload in observed.shared(owners_in).workloads:
        if workload.unsettled and not workload.is_task and (restarts := _restarts(observed, workload)):
            lead = f"{workload.about} keeps restarting."
            yield restarts.problem("ApplicationRestarting", workload.about, lead, caused_by=workload.about, delay=120)


def reported_outages(observed: Observed) -> list[Outage]:
    """Return the outages that are no normal start. One that is shown stays until its replacement Pods are ready."""
    reported = []
    for outage in observed.shared(outages_in):
        reason, workload, fault = outage
        if fault.is_overdue(observed.now.timestamp()):
            reported.append(outage)
        elif (reason, str(workload.about), "") in observed.shown:
            command = kubectl("describe", ref_to(workload.obj["kind"], workload.obj))
            starting = Fault("Starting", "It is starting.", "Wait for its Pods.", command, fault.since, fault.patience)
            reported.append(outage._replace(fault=replace(starting, caused_by=fault.caused_by)))
    return reported


def problem_of(outage: Outage) -> Problem:
    reason, workload, fault = outage
    about = workload.about
    if reason == DOWN:
        # A slow start has had its time, and a node has been silent for half a minute before it counts as down.
        grace, delay = (0, 20) if fault.patience or fault.cause == "NodeDown" else (15, 50)
        lead = f"{about} is not ready." if about.kind == "Pod" else f"{about} has no ready Pod."
    else:
        grace, delay = 30, 300 if fault.cause == "InsufficientResources" else 120  # an autoscaler may add a node
        lead = f"{about} has too few ready Pods." if reason == DEGRADED else f"The rollout of {about} is stuck."
    severity = Severity.CRITICAL if reason == DOWN else Severity.WARNING
    grace, delay = grace + int(fault.patience), delay + int(fault.patience)
    return fault.problem(reason, about, lead, severity=severity, grace=grace, delay=delay, can_explain=True)


def _shared_problem(observed: Observed, culprit: Ref, outages: Sequence[Outage]) -> Problem:
    """It is shown and sent when the first of the outages would be."""
    fault = min(outages, key=lambda each: str(each.workload.about)).fault
    if fault.needs:
        names = {name for each in outages for name in each.fault.needs}
        needs = {name: sum((each.fault.needs.get(name, ZERO) for each in outages), ZERO) for name in names}
        fault = quota_fault(observed, culprit, needs) or fault
    elif culprit.kind == WEBHOOK:
        fault = _behind_webhook(observed, culprit.name, fault)
    reason = _SHARED.get(culprit.kind, "ConfigurationMissing")
    return replace(fault, since=0.0).problem(reason, culprit, grace=600, delay=600, can_explain=True)


def _behind_webhook(observed: Observed, name: str, fault: Fault) -> Fault:
    """Return the fault of a webhook for administrators, who may see its configuration and the workload behind it."""
    if (found := webhook_named(observed, name)) is None:
        return fault
    configuration, webhook = found
    fault = replace(fault, command=kubectl("describe", configuration))
    if not (target := webhook["clientConfig"].get("service")):
        return fault
    service = observed.get(SERVICES, target["name"], target["namespace"])
    if service is None:
        text = f"{fault.text} Its Service {target['namespace']}/{target['name']} does not exist."
        remedy = (
            "Install the program that served it again. If you have removed that for good, delete the configuration."
        )
        return replace(fault, text=text, remedy=remedy)
    for outage in observed.shared(reported_outages):
        if outage.reason == DOWN and outage.fault.cause != fault.cause and is_behind(outage.workload, service):
            return replace(fault, caused_by=outage.workload.about)
    return fault


def is_behind(workload: Workload, service: Object) -> bool:
    """Return whether a Service selects the Pods that a workload has, or would create."""
    selector = service["spec"].get("selector")
    if not selector or workload.about.namespace != service["metadata"]["namespace"]:
        return False
    template = workload.obj["spec"].get("template") or {}
    return any(selector.items() <= labels_of(each).items() for each in (template, *workload.pods))


def _restarts(observed: Observed, workload: Workload) -> Fault | None:
    """Return why a workload's containers are restarted, or its Pods are evicted, again and again."""
    evicted = []
    for pod in workload.unsettled:
        if pod["status"].get("reason") == "Evicted":
            if observed.now.timestamp() - changed_at(pod, "Ready") < _EVICTIONS_WITHIN:
                evicted.append(pod)
        elif fault := frequent_restarts(observed, pod):
            return fault
    return eviction_fault(min(evicted, key=name_of)) if len(evicted) >= max(3, workload.wanted + 1) else None
