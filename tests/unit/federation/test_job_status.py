"""A Job in several clusters has one aggregated status, which the API server accepts whatever the members report."""

import random
from typing import Any

from cluster.api.validation.workloads.job_status import validate_job_status
from federation.placement.status.job_status import aggregate_job

Status = dict[str, Any]
NAMES = ("east", "north", "west")


def at(second: int) -> str:
    return f"2026-01-01T00:{second // 60:02}:{second % 60:02}Z"


def condition(kind: str, second: int) -> Status:
    return {"type": kind, "status": "True", "reason": kind, "message": "", "lastTransitionTime": at(second)}


def job(completions: int | None = 4, status: Status | None = None) -> Status:
    spec = {"parallelism": 4, **({"completions": completions} if completions is not None else {})}
    return {"metadata": {"name": "job", "creationTimestamp": at(0)}, "spec": spec, "status": status or {}}


def types(status: Status) -> list[str]:
    return [one["type"] for one in status.get("conditions", ())]


def test_single_terminal_condition_from_clusters_before_1_31_becomes_two() -> None:
    old = {"succeeded": 2, "startTime": at(1), "completionTime": at(5), "conditions": [condition("Complete", 5)]}
    new = {**old, "conditions": [condition("SuccessCriteriaMet", 4), condition("Complete", 5)]}
    done = aggregate_job(job(), {"east": old, "west": new})
    assert types(done) == ["SuccessCriteriaMet", "Complete"]
    assert not validate_job_status(job(status=done), job())
    failed = aggregate_job(job(), {"east": old, "west": {"failed": 7, "conditions": [condition("Failed", 5)]}})
    assert types(failed) == ["FailureTarget", "Failed"]
    assert not validate_job_status(job(status=failed), job())


def test_start_time_keeps_the_first_reported_value() -> None:
    """The cluster that reports last may have started first."""
    first = aggregate_job(job(), {"east": {"active": 1, "startTime": at(9)}, "west": None})
    both = {"east": {"active": 1, "startTime": at(9)}, "west": {"active": 1, "startTime": at(8)}}
    second = aggregate_job(job(status=first), both)
    assert (second["active"], second["startTime"]) == (2, at(9))


class Part:
    """The status that one cluster reports for its share of the Job. It advances randomly."""

    def __init__(self, chance: random.Random, second: int, completions: int) -> None:
        self.chance, self.wanted = chance, completions
        self.modern = chance.random() < 0.5
        skew = chance.choice((0, 0, -30, 30))
        self.status: Status = {"active": completions, "startTime": at(max(0, second + skew))}

    def advance(self, second: int) -> None:
        status = self.status
        if "conditions" in status and not status.get("active") and types(status)[-1] in ("Complete", "Failed"):
            return
        if self.chance.random() < 0.1:
            status["failed"] = status.get("failed", 0) + 1
        if status.get("succeeded", 0) < self.wanted:
            status["succeeded"] = status.get("succeeded", 0) + 1
            status["active"] = self.wanted - status["succeeded"]
            status["ready"] = self.chance.randint(0, status["active"])
            return
        failed = self.chance.random() < 0.2
        announced, final = ("FailureTarget", "Failed") if failed else ("SuccessCriteriaMet", "Complete")
        if self.modern and announced not in types(status):
            status["conditions"] = [condition(announced, second)]
            return
        final = {"FailureTarget": "Failed", "SuccessCriteriaMet": "Complete"}.get((types(status) or [""])[0], final)
        status["conditions"] = [*status.get("conditions", ()), condition(final, second)]
        if final == "Complete":
            status["completionTime"] = at(second)


def test_no_history_produces_an_invalid_status() -> None:
    chance = random.Random(31)
    ends = set()
    for _ in range(300):
        completions = chance.choice((None, 4))
        parts: dict[str, Part | None] = dict.fromkeys(chance.sample(NAMES, chance.randint(1, 3)))
        known = job(completions)
        for second in range(100, 140):
            name = chance.choice(list(parts))
            part = parts[name]
            if part is None:
                parts[name] = Part(chance, second, 2)
            elif chance.random() < 0.05:
                parts[name] = None  # the cluster is lost, and its share restarts
            else:
                part.advance(second)
            message = {name: part.status if part is not None else None for name, part in parts.items()}
            after = {**known, "status": aggregate_job(known, message)}
            assert not validate_job_status(after, known), (known["status"], message)
            known = after
        ends.update(types(known["status"])[-1:])
    assert ends >= {"Complete", "Failed"}
