"""
Evaluate a Job's podFailurePolicy and successPolicy. Pure.

Source: kube-controller-manager, pkg/controller/job/{pod_failure_policy,success_policy}.go.
"""

from collections.abc import Collection
from dataclasses import dataclass

from cluster.controller_manager.jobs.index_set import IndexSet
from cluster.controller_manager.jobs.job_indexes import parse_indexes
from cluster.machinery.objects import Object, key_of


@dataclass(frozen=True, slots=True)
class FailureMatch:
    """The result of the podFailurePolicy for one failed Pod."""

    action: str = ""
    """FailJob, FailIndex, Ignore or Count; empty if no rule matches."""
    message: str = ""
    """Why the Job fails."""

    @property
    def counts(self) -> bool:
        """Whether the failure counts towards the backoff limits."""
        return self.action != "Ignore"


def match_failure_policy(policy: Object | None, pod: Object) -> FailureMatch:
    """Return the action of the first rule that matches the failed Pod."""
    for number, rule in enumerate((policy or {}).get("rules") or ()):
        action = rule["action"]
        if rule.get("onExitCodes") is not None:
            container = _matching_container(pod, rule["onExitCodes"])
            if container is None:
                continue
            code = container["state"]["terminated"]["exitCode"]
            message = f"Container {container['name']} for pod {key_of(pod)} failed with exit code {code}"
        else:
            condition = _matching_condition(pod, rule.get("onPodConditions") or ())
            if condition is None:
                continue
            message = f"Pod {key_of(pod)} has condition {condition['type']}"
        return FailureMatch(
            action, f"{message} matching {action} rule at index {number}" if action == "FailJob" else ""
        )
    return FailureMatch()


def _matching_container(pod: Object, wanted: Object) -> Object | None:
    """Return the status of the first matching container. Exit code 0 never matches."""
    status = pod.get("status") or {}
    for container in (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())):
        code = ((container.get("state") or {}).get("terminated") or {}).get("exitCode") or 0
        if not code or wanted.get("containerName") not in (None, container["name"]):
            continue
        if (code in (wanted.get("values") or ())) == (wanted["operator"] == "In"):
            matching: Object = container
            return matching
    return None


def _matching_condition(pod: Object, patterns: Collection[Object]) -> Object | None:
    wanted = {(pattern["type"], pattern.get("status") or "True") for pattern in patterns}
    for condition in (pod.get("status") or {}).get("conditions") or ():
        if (condition["type"], condition["status"]) in wanted:
            matching: Object = condition
            return matching
    return None


def met_success_rule(job: Object, succeeded: IndexSet) -> int | None:
    """Return the index of the first successPolicy rule that the succeeded indexes satisfy."""
    completions = int(job["spec"].get("completions") or 0)
    for number, rule in enumerate((job["spec"].get("successPolicy") or {}).get("rules") or ()):
        count = rule.get("succeededCount")
        counted = len(succeeded)
        if rule.get("succeededIndexes") is not None:
            wanted = parse_indexes(rule["succeededIndexes"], completions)
            counted = succeeded.count_common(wanted)
            if wanted and counted == len(wanted):
                return number
        if succeeded and count is not None and counted >= int(count):
            return number
    return None
