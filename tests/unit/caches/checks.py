"""Checks of a cache's bound, for tests that fill caches through the code that owns them."""

import contextlib
import tracemalloc
from collections.abc import Collection, Iterator

import pytest

from cluster.machinery.memo import Memo, all_memos


def memos_named(names: Collection[str]) -> list[Memo]:
    return [memo for memo in all_memos() if memo.name in names]


@contextlib.contextmanager
def sizes_are_checked(names: Collection[str]) -> Iterator[None]:
    """Check that the block fills each named cache, and that emptying one frees no more than it has counted."""
    for memo in memos_named(names):
        memo.clear()
    tracemalloc.start()
    try:
        yield
        filled = [memo for memo in memos_named(names) if len(memo) > 0]
        assert {memo.name for memo in filled} == set(names), set(names) - {memo.name for memo in filled}
        undercounted = {}
        for memo in filled:
            counted, before = memo.size, tracemalloc.get_traced_memory()[0]
            assert counted <= memo.capacity
            memo.clear()
            freed = before - tracemalloc.get_traced_memory()[0]
            if freed > counted * 1.1 + 1000:
                undercounted[memo.name] = f"counted {counted}, freed {freed}"
        assert not undercounted, undercounted
    finally:
        tracemalloc.stop()


@contextlib.contextmanager
def disabled(names: Collection[str]) -> Iterator[None]:
    """Make the named caches keep nothing."""
    put = Memo.put
    for memo in memos_named(names):
        memo.clear()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            Memo,
            "put",
            lambda memo, key, result, *size: result if memo.name in names else put(memo, key, result, *size),
        )
        yield
