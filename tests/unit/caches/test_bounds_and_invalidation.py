"""Each cache counts at least the memory that it holds, and never changes what its callers see."""

import inspect

import pytest

from tests.unit.caches.checks import disabled, sizes_are_checked
from tests.unit.caches.workloads import NAMES, STATEFUL, WORKLOADS, Workload


def cases(selected):
    return pytest.mark.parametrize("caches", selected, ids=lambda caches: caches[0])


async def results(workload: Workload) -> list:
    used = (workload.use(name) for name in NAMES)
    return [await result if inspect.isawaitable(result) else result for result in used]


async def history(workload: Workload) -> list:
    """Return the results of a first use, a repeated use, and a use after the change."""
    first, repeated = await results(workload), await results(workload)
    if workload.change is None:
        return [first, repeated]
    workload.change()
    changed = await results(workload)
    assert all(before != after for before, after in zip(repeated, changed, strict=True))
    return [first, repeated, changed]


@cases(WORKLOADS)
async def test_a_cache_counts_the_memory_that_it_holds(caches, monkeypatch):
    await results(WORKLOADS[caches](monkeypatch))  # imports and tables that are loaded on first use
    workload = WORKLOADS[caches](monkeypatch)
    with sizes_are_checked(caches):
        await results(workload)


@cases([caches for caches in WORKLOADS if STATEFUL.isdisjoint(caches)])
async def test_results_are_the_same_without_a_cache(caches, monkeypatch):
    cached = await history(WORKLOADS[caches](monkeypatch))
    with disabled(caches):
        assert await history(WORKLOADS[caches](monkeypatch)) == cached


@cases([caches for caches in WORKLOADS if not STATEFUL.isdisjoint(caches)])
async def test_a_table_of_records_remembers_and_its_limits_expire(caches, monkeypatch):
    first, repeated, *_ = await history(WORKLOADS[caches](monkeypatch))
    assert all(before != after for before, after in zip(first, repeated, strict=True))
