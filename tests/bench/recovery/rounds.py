"""Compare candidates in alternating rounds, so that a change in the machine's speed affects all of them."""

import itertools
import statistics
from collections.abc import Callable, Collection, Mapping, Sequence

from tests.bench.figures import Figures

ROUNDS = 3


def alternate(candidates: Mapping[str, Callable[[], float]]) -> dict[str, list[float]]:
    rounds = [{name: measure() for name, measure in candidates.items()} for _ in range(ROUNDS)]
    return {name: [each[name] for each in rounds] for name in candidates}


def add_rounds(
    figures: Figures, what: str, results: Mapping[str, Sequence[float]], unit: str, added: Collection[str] = ()
) -> None:
    """Add the results of each candidate that is not yet `added`, and their ratios to those of each earlier one."""
    for name, values in results.items():
        if name not in added:
            add_range(figures, f"{what}, {name}", values, unit)
            for earlier in itertools.takewhile(name.__ne__, results):
                ratios = [own / other for own, other in zip(values, results[earlier], strict=True)]
                add_range(figures, f"{what}, {name} / {earlier}", ratios, "")


def add_range(figures: Figures, what: str, values: Sequence[float], unit: str) -> None:
    for kind, pick in (("median", statistics.median), ("least", min), ("most", max)):
        figures.add(f"{what}, {kind}", pick(values), unit)
