"""The marker for tests that only `make soak` runs: long scenarios, repeated variants, and waits of several minutes."""

import os

import pytest

from tests.allowed_skips import LONG_RUN

LONG = bool(os.environ.get("HANSE_LONG"))
long_run = pytest.mark.skipif(not LONG, reason=LONG_RUN)
"""Keep a shorter test of the same behavior in `make test`."""
