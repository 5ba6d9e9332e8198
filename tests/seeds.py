"""The seed of the random tests in the pool. `make soak` draws a new one for each group, and prints it."""

import os

SEED = int(os.environ.get("HANSE_SEED", "1"))


def seeds(count: int) -> range:
    """Return the seeds of a test's cases. Two runs with the same count and different seeds share none."""
    return range(1 + (SEED - 1) * count, 1 + SEED * count)
