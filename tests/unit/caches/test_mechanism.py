"""The mechanism that all caches share."""

import threading
from dataclasses import dataclass

import pytest

from cluster.machinery import memo as memo_module
from cluster.machinery.memo import EXPIRY_SECONDS, KIB, Memo, memoized, size_of
from tests.unit.caches.checks import sizes_are_checked


@dataclass(slots=True)
class Slotted:
    value: object


@dataclass
class Plain:
    value: object


def test_the_oldest_entries_are_evicted():
    memo = Memo("test", 20 * KIB)
    for number in range(1000):
        memo.put(b"%1000d" % number, number)
        assert memo.get(b"%1000d" % number) == number
        assert memo.size <= memo.capacity
    assert 10 < len(memo) <= 20
    assert [number for _, number in memo.entries()] == list(range(1000 - len(memo), 1000))


@pytest.mark.parametrize(
    ("options", "kept"), [({}, [3, 4]), ({"period": 2 * EXPIRY_SECONDS}, [2, 3, 4]), ({"expires": False}, range(5))]
)
def test_old_entries_expire_while_new_ones_arrive(monkeypatch, options, kept):
    memo = Memo("test", 20 * KIB, **options)
    for period in range(5):
        monkeypatch.setattr(memo_module, "monotonic", lambda now=period * EXPIRY_SECONDS: now)
        memo.put(period, 1)
        if period == 0:
            memo.put("used", 1)
        assert memo.use("used") == 1
    assert {key for key, _ in memo.entries()} == {"used", *kept}
    for key in ("used", *kept):
        memo.pop(key)
    assert memo.size == 0


def test_an_entry_in_use_stays():
    memo = Memo("test", 20 * KIB)
    memo.put("used", 1)
    for number in range(1000):
        memo.put(number, number)
        assert memo.use("used") == 1
    assert memo.use(0) is None


@pytest.mark.parametrize(
    ("key", "result", "size"), [(None, 1, None), ("x" * 2000, 1, None), ("x", ["y" * 2000], None), ("x", 1, 2000)]
)
def test_an_entry_without_a_key_or_above_the_limit_is_not_kept(key, result, size):
    memo = Memo("test", 20 * KIB)
    memo.put("x", 0)
    assert memo.put(key, result, size) is result
    assert key not in memo


def test_replacing_and_removing_entries_releases_their_bytes():
    memo = Memo("test", 20 * KIB)
    memo.put("a", "x" * 500)
    size = memo.size
    memo.put("a", "x" * 400)
    assert memo.size == size - 100
    assert memo.pop("a") == "x" * 400
    assert (memo.pop("a"), memo.size, len(memo)) == (None, 0, 0)


def test_another_state_empties_a_memo():
    memo = Memo("test", 20 * KIB)
    memo.valid_for((1, 2))
    memo.put("a", 1)
    memo.valid_for((1, 2))
    assert memo.get("a") == 1
    memo.valid_for((1, 3))
    assert (memo.get("a"), memo.size) == (None, 0)


@pytest.mark.parametrize(
    "wrap",
    [
        Slotted,
        Plain,
        lambda text: {text: 1},
        lambda text: {1: [(text,)]},
        lambda text: {text},
        lambda text: lambda: text,
    ],
)
def test_the_size_includes_what_a_value_refers_to(wrap):
    assert 10_000 < size_of(wrap("x" * 10_000)) < 11_000


def test_measuring_ends_at_cycles_and_at_the_limit():
    cycle = []
    cycle.append(cycle)
    assert size_of(cycle) < 200
    assert 1000 < size_of(*["x" * 100] * 1000, limit=1000) < 1200


def test_a_function_runs_once_for_the_same_arguments_unless_it_raises():
    calls = []

    @memoized("test", 20 * KIB)
    def record(*arguments, **keywords):
        calls.append((arguments, keywords))
        if "fail" in keywords:
            raise ValueError("failed")

    for _ in range(2):
        assert [record(1), record(1, ("a", 2)), record(1, a=2), record(1, b=2)] == [None] * 4
        with pytest.raises(ValueError, match="failed"):
            record(fail=True)
    assert len(calls) == 6


def test_the_check_of_sizes_finds_an_estimate_that_is_too_low():
    memo = Memo("underestimated", 20 * KIB)
    with pytest.raises(AssertionError, match="freed"), sizes_are_checked(["underestimated"]):
        memo.put("a", bytearray(5000), 100)


def test_threads_keep_the_size_exact():
    memo = Memo("test", 20 * KIB)

    def fill():
        for number in range(5000):
            memo.put(number % 300, "x" * (number % 7))

    threads = [threading.Thread(target=fill) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for key, _ in memo.entries():
        memo.pop(key)
    assert memo.size == 0
