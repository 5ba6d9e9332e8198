"""The checks of applications, and the kinds that they read."""

from cluster.api import resources
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.controller_manager.autoscaling.horizontal import AUTOSCALERS
from cluster.controller_manager.jobs.cron_job import CRON_JOBS
from cluster.controller_manager.jobs.job import JOBS
from cluster.controller_manager.policy.resource_quota import QUOTAS
from cluster.controller_manager.problems.hosts import planned
from cluster.controller_manager.problems.observed import WARNINGS, Check
from cluster.controller_manager.problems.workloads import applications, claims, jobs, owners, routes, waiting_objects
from cluster.controller_manager.problems.workloads.refusals import LIMIT_RANGES
from cluster.controller_manager.problems.workloads.sources import SECRETS, WEBHOOKS
from cluster.controller_manager.workloads.controller_revision import REVISIONS
from cluster.data.kinds import CLAIMS

_CLAIMS = (*owners.KINDS, CLAIMS, STORAGE_CLASSES, WARNINGS)
_PODS = (*_CLAIMS, *planned.KINDS, resources.CONFIG_MAPS, SECRETS, QUOTAS, LIMIT_RANGES, *WEBHOOKS)
_OUTAGES = (*_PODS, REVISIONS, resources.SERVICES)

CHECKS = (
    Check("workloads", _OUTAGES, applications.find_outages),
    Check("jobs", (*_PODS, JOBS, CRON_JOBS), jobs.find_job_problems),
    Check("unbound claims", _CLAIMS, claims.find_unbound_claims),
    Check("routes", (*_OUTAGES, *routes.KINDS), routes.find_route_problems),
    Check("autoscalers", (AUTOSCALERS,), waiting_objects.find_maxed_out_autoscalers),
    Check("load balancers", (resources.SERVICES,), waiting_objects.find_services_without_address),
    Check("namespaces", (resources.NAMESPACES,), waiting_objects.find_stuck_namespaces),
)
