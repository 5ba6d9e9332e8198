"""
Copies a Job that has finished to another cluster, where it must be found but must not run. Pure.

An API server ignores the status of a new object, so the copy is created without Pods and gets its status afterwards.
"""

from cluster.api.resources import named
from cluster.machinery.objects import Object

JOBS = named("jobs.batch")
_KEPT = ("startTime", "completionTime", "succeeded", "failed", "completedIndexes", "failedIndexes")
_INTERIM = {"Complete": "SuccessCriteriaMet", "Failed": "FailureTarget"}


def is_finished_job(obj: Object) -> bool:
    return (obj.get("apiVersion"), obj.get("kind")) == (JOBS.api_version, JOBS.kind) and bool(_ending(obj))


def without_pods(job: Object) -> Object:
    """Only a suspended Job accepts an earlier start time. A cluster that does not know the field obeys parallelism."""
    return {**job, "spec": {**job["spec"], "suspend": True, "parallelism": 0}}


def final_status(job: Object) -> Object:
    """Return the merge patch that ends a copy. Kubernetes 1.32 and later require the interim condition too."""
    ending = _ending(job)
    status = {field: value for field, value in job["status"].items() if field in _KEPT}
    return {"status": {**status, "conditions": [{**ending, "type": _INTERIM[ending["type"]]}, ending]}}


def _ending(job: Object) -> Object:
    conditions = (job.get("status") or {}).get("conditions") or ()
    return next((entry for entry in conditions if entry.get("type") in _INTERIM and entry.get("status") == "True"), {})
