"""The marker for tests that only the long groups of `make soak` run: long scenarios and repeated variants."""

import os

import pytest

from tests.allowed_skips import LONG_RUN

LONG = bool(os.environ.get("HANSE_LONG"))
long_run = pytest.mark.skipif(not LONG, reason=LONG_RUN)
"""Keep a shorter test of the same behavior in `make test` or in a quick group."""


def differs_in_long_run(item: pytest.Item) -> bool:
    """Return whether a long run does more in this test than `make test` or a quick group does."""
    is_marked = any(mark.kwargs.get("reason") == LONG_RUN for mark in item.iter_markers("skipif"))
    is_property = getattr(getattr(item, "obj", None), "is_hypothesis_test", False)
    return is_marked or is_property or hasattr(getattr(item, "module", None), "LONG")
