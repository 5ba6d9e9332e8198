"""Tests request timeouts."""

import pytest

from cluster.apiserver.request_timeout import seconds_allowed
from cluster.apiserver.router import route
from cluster.machinery.status_errors import BadRequest


@pytest.mark.parametrize(
    ("query", "seconds"), [("", 60), ("timeout=", 60), ("timeout=5s", 5), ("timeout=0s", 60), ("timeout=2m", 60)]
)
def test_client_can_shorten_the_timeout(query: str, seconds: float) -> None:
    assert seconds_allowed(route("GET", "/api/v1/pods", query), 60.0) == seconds


@pytest.mark.parametrize("text", ["soon", "5", "-"])
def test_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(BadRequest, match="invalid timeout specified in the request URL - time: "):
        seconds_allowed(route("GET", "/api/v1/pods", f"timeout={text}"), 60.0)
