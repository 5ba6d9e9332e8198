"""Fixtures for the tests that run a CSI driver."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture
def directory() -> Iterator[Path]:
    """A short temporary path, because socket paths are limited to 107 characters."""
    with tempfile.TemporaryDirectory(prefix="hanse-") as temporary:
        yield Path(temporary)
