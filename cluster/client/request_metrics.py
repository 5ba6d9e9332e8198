"""Client-side metrics for API requests: counts by status code, and latency."""

import time
from urllib.parse import urlsplit

from cluster.client.metrics import Counter, Histogram

_BUCKETS = (0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0)
REQUESTS = Counter("rest_client_requests_total", "Requests to apiservers.", ("code", "method", "host"))
DURATION = Histogram(
    "rest_client_request_duration_seconds", "API request latency in seconds.", ("verb", "host"), _BUCKETS
)
UNANSWERED = "<error>"
"""The `code` label of a request that received no response."""
_RARE = ("304", "404", "500")
"""Codes exported as zero from the first request on, because dashboards show no data for a missing status class."""
_seen: set[str] = set()


def count(method: str, server: str, began: float, status: int | None) -> None:
    """Record a request. `began` is a `time.perf_counter` value; `status` is None if there was no response."""
    host = urlsplit(server).netloc
    if host not in _seen:
        _seen.add(host)
        for code in _RARE:
            REQUESTS.inc(code, "GET", host, by=0)
    REQUESTS.inc(UNANSWERED if status is None else str(status), method, host)
    DURATION.observe(time.perf_counter() - began, method, host)
