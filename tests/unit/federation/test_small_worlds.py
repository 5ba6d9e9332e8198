"""The search of small worlds finds the mistakes that need one event, and nothing in those worlds without them."""

import pytest

from tests.federations.small_worlds.mistakes import MISTAKES
from tests.federations.small_worlds.search import Search
from tests.federations.small_worlds.worlds import worlds


@pytest.mark.parametrize("name", [name for name, mistake in MISTAKES.items() if not mistake.deep])
def test_a_rule_is_broken_only_with_the_mistake(name):
    assert MISTAKES[name].history()
    assert list(Search(worlds()[MISTAKES[name].world]).run().violations.values()) == []
