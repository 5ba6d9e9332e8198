"""Fail a test if the code under test modifies an object in an informer's cache."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.client.caching import mutation_detector

DETECTOR_ENVIRONMENT = {mutation_detector.VARIABLE: "1"}


@pytest.fixture(autouse=True)
def unmodified_caches(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Check the informers of this process. Import it into a test module or a conftest.py to enable it there."""
    monkeypatch.setenv(mutation_detector.VARIABLE, "1")
    earlier = len(mutation_detector.detected)
    yield
    assert not (mutations := mutation_detector.detected[earlier:]), mutations


def logged_mutations(log: Path) -> list[str]:
    """Return the modifications that a process with DETECTOR_ENVIRONMENT logged."""
    return [line for line in log.read_text(errors="replace").splitlines() if "was modified in the cache" in line]
