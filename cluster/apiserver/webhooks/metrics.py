"""
The admission webhook metrics, with upstream's names. No series exist before the first call.

Source: k8s.io/apiserver, pkg/admission/metrics/metrics.go.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from cluster import prometheus_text
from cluster.machinery.memo import MIB, Memo

_BUCKETS = (0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0)
_PREFIX = "apiserver_admission_webhook"
CALLING, INTERNAL, NO_ERROR = "calling_webhook_error", "apiserver_internal_error", "no_error"
_DURATION = f"{_PREFIX}_admission_duration_seconds"
_REJECTIONS, _REQUESTS = f"{_PREFIX}_rejection_count", f"{_PREFIX}_request_total"
_FAILED_OPEN, _EXCLUSIONS = f"{_PREFIX}_fail_open_count", "apiserver_admission_match_condition_exclusions_total"
_COUNTER_LABELS = {
    _REJECTIONS: ("name", "type", "operation", "error_type", "rejection_code"),
    _REQUESTS: ("name", "type", "operation", "code", "rejected"),
    _FAILED_OPEN: ("name", "type"),
    _EXCLUSIONS: ("name", "kind", "type", "operation"),
}


@dataclass(slots=True)
class _Series:
    counts: list[int]
    """The value of a counter, or the calls in each bucket of a histogram. The last bucket is +Inf."""
    sum: float = 0.0


class WebhookMetrics:
    def __init__(self) -> None:
        self._series: Memo[tuple[str, ...], _Series] = Memo("webhook_metrics", 4 * MIB, expires=False)
        """By the metric's name and label values. Those of deleted webhooks are the first to be evicted."""

    def _of(self, *key: str, counts: int = 1) -> _Series:
        return self._series.use(key) or self._series.put(key, _Series([0] * counts))

    def called(self, name: str, form: str, operation: str, seconds: float, code: int, *, rejected: bool) -> None:
        outcome = str(rejected).lower()
        durations = self._of(_DURATION, name, form, operation, outcome, counts=len(_BUCKETS) + 1)
        durations.counts[bisect_left(_BUCKETS, seconds)] += 1
        durations.sum += seconds
        self._of(_REQUESTS, name, form, operation, str(code), outcome).counts[0] += 1

    def rejected(self, name: str, form: str, operation: str, error: str, code: int) -> None:
        """
        Count a rejection. `code` is the webhook's status code, or 0 if the webhook did not deny the request itself.
        """
        self._of(_REJECTIONS, name, form, operation, error, str(min(code, 600))).counts[0] += 1

    def failed_open(self, name: str, form: str) -> None:
        self._of(_FAILED_OPEN, name, form).counts[0] += 1

    def excluded(self, name: str, form: str, operation: str) -> None:
        self._of(_EXCLUSIONS, name, "webhook", form, operation).counts[0] += 1

    def lines(self) -> list[str]:
        by_metric: defaultdict[str, list[tuple[tuple[str, ...], _Series]]] = defaultdict(list)
        for key, series in self._series.entries():
            by_metric[key[0]].append((key[1:], series))
        lines = prometheus_text.family(_DURATION, "histogram", ()) if by_metric[_DURATION] else []
        for values, series in by_metric[_DURATION]:
            labels = dict(zip(("name", "type", "operation", "rejected"), values, strict=True))
            lines += prometheus_text.histogram(_DURATION, labels, _BUCKETS, series.counts, series.sum)
        for metric, names in _COUNTER_LABELS.items():
            lines += _counter(metric, names, [(values, series.counts[0]) for values, series in by_metric[metric]])
        return lines


def _counter(name: str, labels: tuple[str, ...], counts: Iterable[tuple[tuple[str, ...], int]]) -> list[str]:
    samples = [prometheus_text.sample(name, dict(zip(labels, key, strict=True)), count) for key, count in counts]
    return prometheus_text.family(name, "counter", samples) if samples else []
