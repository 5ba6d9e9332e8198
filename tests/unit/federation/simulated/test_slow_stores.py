"""The probes of a real API server whose store is slow or does not respond."""

import asyncio
from unittest import mock

import pytest

from cluster.store.cacher import Cacher
from cluster.store.object_store import ObjectStore
from federation.membership import health
from federation.membership.probe import LATE_SECONDS, Prober
from tests.federations.simulated.stack import running_apiserver


@pytest.mark.parametrize(("seconds", "is_alive"), [(3, True), (2 * LATE_SECONDS, False)], ids=["slow", "hung"])
async def test_a_member_is_alive_while_its_store_serves_reads(tmp_path, seconds, is_alive):
    def delayed(kind, name):
        async def call(*arguments, method=getattr(kind, name)):  # noqa: B008
            await asyncio.sleep(seconds)
            return await method(*arguments)

        return mock.patch.object(kind, name, call)

    async with running_apiserver(tmp_path) as stack, Prober() as prober:
        has_responded = asyncio.Event()
        await asyncio.sleep(5)
        assert await prober.probe(stack.api, has_responded.set) is None
        with delayed(Cacher, "read_revision"), delayed(ObjectStore, "get"):
            assert await prober.probe(stack.api, has_responded.set) is not None
            await asyncio.sleep(health.UNREACHABLE_AFTER - 2 * health.PROBE_INTERVAL)
        assert has_responded.is_set() == is_alive


def test_the_federations_own_delay_makes_no_member_unreachable():
    known, phases = health.after_answer(health.Health(), 0), []
    for now in (20, 22, 24):
        known = health.after_miss(known, now, "timed out", least=health.PROBES_UNTIL_UNREACHABLE)
        phases.append(known.phase)
    assert phases == [health.READY, health.SUSPECT, health.UNREACHABLE]
