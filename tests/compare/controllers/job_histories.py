"""Histories of Jobs and CronJobs."""

from cluster.machinery.objects import Object
from tests.compare.controllers.history import NAME, NEVER, History
from tests.compare.controllers.steps import SETTLE, delete, on_one, on_pods, patch
from tests.compare.suite import Scenario


def job(history: History) -> Scenario:
    restart_policy = history.one_of("Never", "Never", "OnFailure")
    spec = _job_spec(history, restart_policy) | history.sometimes(0.7, completions=history.one_of(2, 3, 5))
    return _continue_job(history, spec)


def indexed_job(history: History) -> Scenario:
    spec = _job_spec(history, "Never") | {"completionMode": "Indexed", "completions": history.one_of(3, 4, 6)}
    rules = history.one_of(
        [{"succeededCount": 2}],
        [{"succeededIndexes": "0,2"}],
        [{"succeededIndexes": "1-2", "succeededCount": 1}, {"succeededCount": 2}],
    )
    spec |= history.sometimes(0.35, successPolicy={"rules": rules})
    if history.random.random() < 0.5:
        del spec["backoffLimit"]
        spec |= {"backoffLimitPerIndex": history.one_of(0, 1), **history.sometimes(0.4, maxFailedIndexes=1)}
        if "podFailurePolicy" in spec:
            spec["podFailurePolicy"]["rules"].insert(0, _on_exit_codes("FailIndex", "In", 1))
    elif history.random.random() < 0.5:
        spec["parallelism"] = spec["completions"]
    return _continue_job(history, spec)


def _job_spec(history: History, restart_policy: str) -> Object:
    spec = {
        "template": history.template(restartPolicy=restart_policy),
        "parallelism": history.one_of(1, 2, 3, 3),
        "backoffLimit": history.one_of(0, 2, 3, 6),
        **history.sometimes(0.2, suspend=True, activeDeadlineSeconds=NEVER, podReplacementPolicy="Failed"),
    }
    if restart_policy == "Never" and history.random.random() < 0.45:
        rules = [
            {"action": history.one_of("Ignore", "FailJob"), "onPodConditions": [{"type": "DisruptionTarget"}]},
            _on_exit_codes("FailJob", "In", 42),
            _on_exit_codes(history.one_of("Ignore", "Count"), "NotIn", 1),
        ]
        spec["podFailurePolicy"] = {"rules": rules}
    return spec


def _on_exit_codes(action: str, operator: str, code: int) -> Object:
    return {"action": action, "onExitCodes": {"operator": operator, "values": [code]}}


def _continue_job(history: History, spec: Object) -> Scenario:
    history.begin("Job", spec)
    if spec.get("suspend"):
        _toggle_suspension(history)
    weights = {History.start_pod: 2, History.start_pods: 1, History.finish_pods: 2, _succeed: 3, _delete_pod: 1}
    weights |= {_toggle_suspension: 0.8, _shorten_deadline: 0.2}
    if spec["template"]["spec"]["restartPolicy"] == "OnFailure":
        weights |= {_restart: 2}
    else:
        weights |= {_fail: 3, _change_parallelism: 1.5, _release_pod: 0.3, _fail_without_quota: 0.3}
    history.continue_with(weights, length=12)
    history.finish_pods()
    if history.random.random() < 0.3:
        history.set_spec(ttlSecondsAfterFinished=0)
        return history.scenario()
    return history.end()


def _succeed(history: History) -> None:
    history.add("a Pod succeeds", on_pods("exit", history.pick(), code=0))


def _fail(history: History) -> None:
    code, disrupted = history.one_of((1, False), (1, False), (2, False), (42, False), (137, True))
    history.add(f"a Pod exits with {code}", on_pods("exit", history.pick(), code=code, disrupted=disrupted))


def _fail_without_quota(history: History) -> None:
    history.during_full_quota(_fail)


def _restart(history: History) -> None:
    history.add("a container restarts", on_pods("restart", history.pick()))


def _delete_pod(history: History) -> None:
    history.add("delete a Pod", on_pods("delete", history.pick()))


def _release_pod(history: History) -> None:
    labels = {"batch.kubernetes.io/controller-uid": None}
    history.add("release a Pod", on_pods("relabel", history.pick(), labels=labels))


def _toggle_suspension(history: History) -> None:
    history.set_spec(suspend=not history.workload["spec"].get("suspend"))


def _change_parallelism(history: History) -> None:
    spec = history.workload["spec"]
    if "completionMode" in spec and spec["parallelism"] == spec["completions"]:  # an elastic Job
        size = history.one_of(3, 4, 5)
        history.set_spec(parallelism=size, completions=size)
    else:
        history.set_spec(parallelism=history.one_of(0, 1, 1, 2, 4))


def _shorten_deadline(history: History) -> None:
    if not history.workload["spec"].get("suspend"):
        history.set_spec(activeDeadlineSeconds=1)


# --- CronJobs ---


def cron_job(history: History) -> Scenario:
    """The schedule fires once a year. A run is made due by moving the last scheduled time into the past."""
    job_template = {
        "metadata": {"labels": {"from": "template"}, "annotations": {"note": "copied"}},
        "spec": {"backoffLimit": 0, "template": history.template(restartPolicy="Never")},
    }
    spec = {
        "schedule": "17 3 1 1 *",
        "jobTemplate": job_template,
        "concurrencyPolicy": history.one_of("Allow", "Forbid", "Replace"),
        **history.sometimes(0.5, successfulJobsHistoryLimit=1, timeZone="Asia/Tokyo"),
    }
    history.begin("CronJob", spec)
    _make_due(history)
    history.continue_with(
        {_make_due: 4, _succeed: 3, _fail: 2, History.finish_pods: 1, _toggle_suspension: 1, _delete_job: 1},
        length=11,
    )
    return history.end()


def _make_due(history: History) -> None:
    """A deadline of one second prevents a run until the status has been changed."""
    history.version += 1
    schedule = {"spec": {"schedule": f"17 3 {history.version} 1 *", "startingDeadlineSeconds": 1}}
    history.add(
        "a run is due",
        patch("CronJob", NAME, schedule),
        patch("CronJob", NAME, {"status": {"lastScheduleTime": "2020-06-01T00:00:00Z"}}, "status"),
        SETTLE,
        patch("CronJob", NAME, {"spec": {"startingDeadlineSeconds": None}}),
    )


def _delete_job(history: History) -> None:
    history.add("delete a Job", on_one("Job", history.pick(), delete("", "")))
