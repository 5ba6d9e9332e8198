"""A quick, seeded run of the fuzz targets on mutations of their seeds. `make soak` searches with coverage guidance."""

import random
import re
from collections.abc import Callable

import pytest

from tests.cpu_time import grows_linearly
from tests.fuzz.targets import TARGETS

_TOKEN = re.compile(rb'"[^"]*"|\w+|.', re.DOTALL)
_EXTREMES = (b"", b"null", b"[]", b"{}", b"[1]", b'""', b"-1", b"0", b"9" * 30, b"9" * 5000, b"1e999", b"\xff", b"\0")


@pytest.mark.parametrize("name", TARGETS)
def test_mutated_seeds_are_parsed_or_rejected(name: str) -> None:
    target, choices = TARGETS[name], random.Random(1)
    others = [*_TOKEN.findall(b"".join(target.seeds)), *_EXTREMES * 4]
    for _ in range(400):
        tokens = _TOKEN.findall(choices.choice(target.seeds))
        for _ in range(choices.randint(0, 2)):
            tokens[choices.randrange(len(tokens))] = choices.choice(others)
        target.check(b"".join(tokens))


@pytest.mark.parametrize("name", TARGETS)
def test_repeating_a_part_of_a_seed_costs_linear_time(name: str) -> None:
    target = TARGETS[name]

    def prepare(count: int) -> Callable[[], object]:
        seed = target.seeds[0]
        inputs = [seed[:at] + seed[at : at + 2] * count + seed[at:] for at in range(0, len(seed), 7)]
        return lambda: [target.check(data) for data in inputs]

    assert grows_linearly(prepare, 64)
