"""The marker for tests that only the long groups of `make soak` run: long scenarios and repeated variants."""

import os

import pytest

from tests.allowed_skips import LONG_RUN

LONG = bool(os.environ.get("HANSE_LONG"))
long_run = pytest.mark.skipif(not LONG, reason=LONG_RUN)
"""Keep a shorter test of the same behavior in `make test` or in a quick group."""
