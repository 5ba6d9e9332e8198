"""Tests that list bodies are cached from the second request, until they change or are evicted."""

from cluster.apiserver.reads.list_cache import Items, ListBodies

LIMIT = 24 << 20


class CountingBuilder:
    def __init__(self, size: int = 10) -> None:
        self.size = size
        self.made = 0

    def __call__(self) -> Items:
        self.made += 1
        return Items(b"x" * self.size)


def test_body_is_built_twice_and_then_cached() -> None:
    bodies, make = ListBodies(), CountingBuilder()
    for _ in range(5):
        assert bodies.get("pods", 1, make).data == b"x" * 10
    assert make.made == 2


def test_change_invalidates_the_body() -> None:
    bodies, make = ListBodies(), CountingBuilder()
    for state in (1, 1, 1, 2, 2, 2):
        bodies.get("pods", state, make)
    assert make.made == 4


def test_unused_body_is_evicted_by_the_second_sweep() -> None:
    bodies, make = ListBodies(), CountingBuilder()
    bodies.get("pods", 1, make)
    bodies.get("pods", 1, make)
    bodies.sweep()
    bodies.get("pods", 1, make)
    assert make.made == 2
    bodies.sweep()
    bodies.sweep()
    bodies.get("pods", 1, make)
    assert make.made == 3


def test_oldest_bodies_are_evicted_and_oversized_bodies_are_not_cached() -> None:
    bodies, make, giant = ListBodies(), CountingBuilder(LIMIT // 3), CountingBuilder(LIMIT)
    for key in ("a", "a", "b", "b", "c", "c", "d", "d"):
        bodies.get(key, 1, make)
    assert make.made == 8
    bodies.get("d", 1, make)
    assert make.made == 8
    bodies.get("a", 1, make)
    assert make.made == 9
    for _ in range(3):
        bodies.get("giant", 1, giant)
    assert giant.made == 3
