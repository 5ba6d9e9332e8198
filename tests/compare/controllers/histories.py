"""The list of histories. A history's name is its seed."""

import re

from tests.compare.controllers import dependent_histories, job_histories, workload_histories
from tests.compare.controllers.history import History
from tests.compare.suite import Scenario

_FAMILIES = (
    ("deployment", workload_histories.deployment, 30),
    ("deployment-scaling", workload_histories.proportional_scaling, 10),
    ("deployment-deadline", workload_histories.progress_deadline, 3),
    ("replicaset", workload_histories.replica_set, 8),
    ("replicationcontroller", workload_histories.replication_controller, 6),
    ("statefulset", workload_histories.stateful_set, 28),
    ("daemonset", workload_histories.daemon_set, 18),
    ("daemonset-rollout", workload_histories.daemon_rollout, 5),
    ("job", job_histories.job, 18),
    ("job-indexed", job_histories.indexed_job, 20),
    ("cronjob", job_histories.cron_job, 8),
    ("service", dependent_histories.service, 14),
    ("mirroring", dependent_histories.mirrored_endpoints, 6),
    ("budget", dependent_histories.disruption_budget, 10),
    ("quota", dependent_histories.resource_quota, 6),
    ("ownership", dependent_histories.ownership, 10),
)


def histories() -> list[Scenario]:
    return [make(History(family, seed)) for family, make, count in _FAMILIES for seed in range(count)]


def covering_histories() -> list[Scenario]:
    """Return a few histories of each family that together have every kind of step that the family has."""
    selected = []
    for family, make, count in _FAMILIES:
        candidates = [make(History(family, seed)) for seed in range(count)]
        missing = set().union(*map(_kinds_of_steps, candidates))
        while missing:
            selected.append(
                max(candidates, key=lambda history, missing=missing: len(_kinds_of_steps(history) & missing))
            )
            missing -= _kinds_of_steps(selected[-1])
    return selected


def _kinds_of_steps(history: Scenario) -> set[str]:
    return {re.sub(r"\d+", "", step["title"]) for step in history.input["steps"]}
