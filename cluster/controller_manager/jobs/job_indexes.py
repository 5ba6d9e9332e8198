"""
Track the completed, failed and pending indexes of an Indexed Job. Pure.

Source: kube-controller-manager, pkg/controller/job/indexed_job_utils.go.
"""

import itertools
from collections.abc import Iterable

from cluster.controller_manager.jobs.index_set import IndexSet
from cluster.machinery.objects import Object

INDEX = "batch.kubernetes.io/job-completion-index"
FAILURES = "batch.kubernetes.io/job-index-failure-count"
IGNORED_FAILURES = "batch.kubernetes.io/job-index-ignored-failure-count"
"""Pod annotations with the index's previous counted and ignored failures."""
_MAX_PREFIX = 58  # maximum length of a generateName
_MAX_INDEXES = 2**31
_MAX_DIGITS = 100


def is_indexed(job: Object) -> bool:
    return bool(job["spec"].get("completionMode") == "Indexed")


def has_limit_per_index(job: Object) -> bool:
    return job["spec"].get("backoffLimitPerIndex") is not None


def parse_indexes(text: str, completions: int = _MAX_INDEXES) -> IndexSet:
    """Parse `0-2,5` as {0, 1, 2, 5}, ignoring malformed parts and indexes of `completions` or more."""
    intervals: list[range] = []
    for part in text.split(","):
        first, dash, last = part.partition("-")
        if _is_number(first) and (not dash or _is_number(last)):
            intervals.append(range(int(first), min(int(last or first) + 1, completions)))
    return IndexSet(intervals)


def _is_number(text: str) -> bool:
    return len(text) <= _MAX_DIGITS and text.isdecimal()


def format_indexes(indexes: IndexSet) -> str:
    """Format indexes as upstream does: `1,2` for two consecutive indexes and `1-3` for more."""
    return ",".join(_range_text(part[0], part[-1]) for part in indexes.ranges)


def _range_text(first: int, last: int) -> str:
    return str(first) if first == last else f"{first},{last}" if last == first + 1 else f"{first}-{last}"


def index_of(pod: Object) -> int | None:
    text = (pod["metadata"].get("annotations") or {}).get(INDEX, "")
    return int(text) if _is_number(text) else None


def valid_index(job: Object, pod: Object) -> int | None:
    """Return the Pod's index, or None if it is missing or out of range."""
    index = index_of(pod)
    return index if index is not None and index < int(job["spec"].get("completions") or 0) else None


def next_indexes(completions: int, taken: IndexSet, count: int) -> list[int]:
    """Return the lowest indexes that are not completed, failed or active."""
    return list(itertools.islice(taken.missing(completions), count))


def _number(pod: Object, annotation: str) -> int:
    text = (pod["metadata"].get("annotations") or {}).get(annotation, "")
    return int(text) if _is_number(text) and int(text) < 2**31 else 0


def failures_before(pod: Object) -> int:
    """Return the number of previous counted failures of the Pod's index."""
    return _number(pod, FAILURES)


def all_failures_before(pod: Object) -> int:
    return _number(pod, FAILURES) + _number(pod, IGNORED_FAILURES)


def failure_annotations(replaced: Object | None, *, counts: bool) -> dict[str, str]:
    """Return a new Pod's failure count annotations. `counts` is whether the replaced Pod's failure counts."""
    if replaced is None:
        return {FAILURES: "0"}
    ignored = _number(replaced, IGNORED_FAILURES) + (not counts)
    annotations = {FAILURES: str(_number(replaced, FAILURES) + counts)}
    return annotations | ({IGNORED_FAILURES: str(ignored)} if ignored else {})


def name_prefix(job_name: str, index: int) -> str:
    """Return a generateName that keeps the index even if the Job name is truncated."""
    end = f"-{index}-"
    return job_name[: _MAX_PREFIX - len(end)] + end


def surplus_indexed(job: Object, active: Iterable[Object]) -> list[Object]:
    """
    Return the active Pods with an invalid or duplicate index, which are deleted regardless of parallelism.

    Args:
        active: The active Pods, in deletion order.
    """
    active = list(active)
    last_of: dict[int, str] = {}
    for pod in active:
        index = valid_index(job, pod)
        if index is not None:
            last_of[index] = pod["metadata"]["uid"]
    kept = set(last_of.values())
    return [pod for pod in active if pod["metadata"]["uid"] not in kept]
