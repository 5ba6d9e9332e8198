"""The list of histories. A history's name is its seed."""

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
