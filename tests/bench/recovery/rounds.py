"""Compare candidates in alternating rounds, so that a change in the machine's speed affects all of them."""

import itertools
import statistics
from collections.abc import Callable, Mapping, Sequence

from tests.bench.figures import Figures

ROUNDS = 3


def alternate(candidates: Mapping[str, Callable[[], float]]) -> dict[str, list[float]]:
    rounds = [{name: measure() for name, measure in candidates.items()} for _ in range(ROUNDS)]
    return {name: [each[name] for each in rounds] for name in candidates}


def add_rounds(figures: Figures, what: str, results: Mapping[str, Sequence[float]], unit: str) -> None:
    """Add each candidate's results, and their ratios to those of each earlier candidate in the same round."""
    for name, values in results.items():
        add_range(figures, f"{what}, {name}", values, unit)
    for earlier, later in itertools.combinations(results, 2):
        ratios = [own / other for own, other in zip(results[later], results[earlier], strict=True)]
        add_range(figures, f"{what}, {later} / {earlier}", ratios, "")


def add_range(figures: Figures, what: str, values: Sequence[float], unit: str) -> None:
    for kind, pick in (("median", statistics.median), ("least", min), ("most", max)):
        figures.add(f"{what}, {kind}", pick(values), unit)
