"""Tasks start when their dependencies are done, including the phases of `provision cluster`."""

import asyncio
import contextlib
from typing import Any, cast

import pytest

from provisioner.actions.cluster.apply import _Applying
from provisioner.errors import ProvisionError
from provisioner.execution.in_order import in_order
from provisioner.plan import PHASES

AFTER = {"roof": ("walls",), "walls": ("ground",), "ground": (), "garden": ("ground",)}


async def test_each_part_waits_for_its_dependencies() -> None:
    done: list[str] = []

    async def do(part: str) -> None:
        await asyncio.sleep(0)
        assert set(AFTER[part]) <= set(done)
        done.append(part)

    await in_order(AFTER, do)
    assert sorted(done) == sorted(AFTER)


async def test_nothing_starts_after_a_failure_and_its_cause_is_kept() -> None:
    begun: list[str] = []

    async def do(part: str) -> None:
        begun.append(part)
        if part == "walls":
            raise ProvisionError("no bricks", why="none came", next_step="Order some.") from KeyError("bricks")
        if part == "garden":
            await asyncio.Event().wait()

    with pytest.raises(ProvisionError, match="no bricks") as raised:
        await in_order(AFTER, do)
    assert isinstance(raised.value.__cause__, KeyError)
    assert "roof" not in begun


def test_every_phase_has_an_implementation() -> None:
    nothing = cast(Any, None)
    assert list(_Applying(nothing, nothing, nothing, contextlib.AsyncExitStack()).phases()) == list(PHASES)
