"""Tables, queues, slots and rates that namespaces share."""

import asyncio
import contextlib
import json
import time
from pathlib import Path

import pytest

from cluster.client.workqueue import WorkQueue
from cluster.machinery.objects import Key
from cluster.notifications.incidents import advance
from cluster.problems import Findings, Problem
from cluster.shares import limits, parsing
from cluster.shares.limits import Limit
from cluster.shares.tables import Budgets, fair_part, refusals
from cluster.shares.turns import Rate, Slots

TWO = Limit(2, "things")


def test_the_newest_objects_of_a_full_namespace_are_refused():
    objects = [
        {"metadata": {"namespace": namespace, "name": name, "creationTimestamp": created}}
        for namespace, name, created in (("a", "new", "3"), ("a", "x", "1"), ("a", "y", "2"), ("b", "z", "4"))
    ]
    assert refusals(objects, TWO) == {Key("a", "new"): "the namespace would have 3 things; the limit is 2"}


def test_a_refused_charge_uses_nothing():
    budgets, other = Budgets(), Limit(1, "others")
    assert budgets.charge("a", {TWO: 2, other: 2})
    assert not budgets.charge("a", {TWO: 2, other: 1})


def test_a_full_table_cuts_only_the_largest_namespaces():
    entries = [("a", f"a{number}") for number in range(100)] + [("b", "b0"), ("b", "b1"), ("c", "c0")]
    assert sorted(fair_part(entries, 6)) == ["a0", "a1", "a2", "b0", "b1", "c0"]
    assert len(fair_part(entries, 1000)) == len(entries)
    assert fair_part(entries, 7, len) == ["a0", "b0", "c0"]


async def test_namespaces_take_turns_in_a_work_queue():
    queue = WorkQueue()
    for key in [*(Key("a", str(number)) for number in range(100)), Key("b", "0")]:
        queue.add(key)
    assert [str(await queue.get()) for _ in range(3)] == ["a/0", "b/0", "a/1"]


async def test_slots_are_limited_and_go_to_namespaces_in_turn():
    slots, started = Slots(TWO, 3), []

    async def hold(namespace):
        async with slots.slot(namespace):
            started.append(namespace)
            await asyncio.Event().wait()

    async def cancel(*chosen):
        for task in chosen:
            task.cancel()
        await asyncio.wait(chosen)
        await asyncio.sleep(0)

    tasks = [asyncio.create_task(hold(namespace)) for namespace in "aaaaabbbc"]
    await asyncio.sleep(0)
    assert started == [*"aab"]
    await cancel(tasks[0], tasks[1], tasks[2], tasks[5])
    assert sorted(started[3:]) == [*"abc"]
    await cancel(*tasks)
    async with contextlib.AsyncExitStack() as held:
        for namespace in "aab":
            await held.enter_async_context(slots.slot(namespace))


def test_a_rate_applies_to_each_namespace_and_forgets_idle_ones(monkeypatch):
    rate, now = Rate(TWO, 60), 0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    for namespace in "aab":
        rate.count(namespace)
    assert [rate.delay(namespace) for namespace in "abc"] == [60, 0, 0]
    now = 60
    assert rate.delay("a") == 0
    rate.count("a")
    assert list(rate._times) == ["a"]


@pytest.mark.parametrize(
    ("text", "parse", "outcome"),
    [
        (b"[1]", json.loads, contextlib.nullcontext()),
        (b"[1", json.loads, pytest.raises(json.JSONDecodeError)),
        (b"x" * 2**21, bytes, pytest.raises(parsing.TooLarge, match="limit of 1 MiB")),
    ],
    ids=["valid", "invalid", "large result"],
)
async def test_large_input_is_parsed_in_a_child(tmp_path, text, parse, outcome):
    (tmp_path / "input").write_bytes(text + b" " * parsing.INLINE_BYTES)
    with (tmp_path / "input").open("rb") as file, outcome:
        assert await parsing.parsed("a", parse, file, 1) == [1]


def expand(data):
    return len(data * 2**14)


async def test_the_child_has_limited_memory(tmp_path):
    (tmp_path / "input").write_bytes(b" " * (parsing.INLINE_BYTES + 1))
    with (tmp_path / "input").open("rb") as file, pytest.raises(parsing.TooLarge, match="limit of 1024 MiB"):
        await parsing.parsed("a", expand, file, 1)


def test_a_namespace_cannot_fill_the_incidents():
    subjects = [*(f"Deployment a/{number}" for number in range(250)), "namespace=b,pod=c", "east"]
    findings = Findings([Problem("Failed", "", subject=subject, since="1970-01-01T00:00:00Z") for subject in subjects])
    incidents = advance(advance([], findings, (), 0), findings, (), 1)
    assert [incident.problem.subject for incident in incidents] == [*subjects[:25], *subjects[-2:], ""]


def test_the_manual_states_every_limit():
    page = (Path(__file__).parents[3] / "docs/reference/namespace-limits.md").read_text().lower()
    rows = [f"| {limit.unit} | {limit.amount:,} |" for limit in vars(limits).values() if isinstance(limit, Limit)]
    assert [row for row in rows if row.lower() not in page] == []
