"""The work of a federation, in counts: it is linear in the number of copies, and a restart writes nothing."""

import asyncio
from collections import Counter
from unittest import mock

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES
from cluster.client import request_metrics
from federation.api.resources import PLACEMENTS
from federation.controllers.member_sync import apply, sources, status_reporter
from federation.controllers.priority_queue import PriorityQueue
from federation.controllers.watch_members import FACTS_INTERVAL
from federation.placement.status.passed_over import MAX_PER_REASON, UNLISTED, summarized
from federation.placement.tenancy.allowed_clusters import NAMES
from tests.bench.arrivals import config_map, deployment, revision
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.stack import running_federation

MEMBERS, OBJECTS = MAX_PER_REASON + 2, 8


def take_requests(stack):
    total = Counter()
    for member in stack.members.values():
        total += member.requests
        member.requests.clear()
    return total


async def test_work_depends_only_on_the_copies(tmp_path):
    members = {f"m{number:02d}": Peculiarities(nodes=1, validates=False) for number in range(MEMBERS)}
    async with running_federation(tmp_path, members) as stack:
        await stack.api.create(DEPLOYMENTS, deployment("web", MEMBERS))
        await check_size_of_a_placement_with_one_copy(stack)
        await check_requests_for_new_copies(stack)
        await asyncio.sleep(FACTS_INTERVAL)  # until the Clusters list the kinds that the federation installed
        await check_restart(stack)


async def check_size_of_a_placement_with_one_copy(stack):
    await stack.api.create(NAMESPACES, {"metadata": {"name": "team", "annotations": {NAMES: "m00"}}})
    await stack.api.create(CONFIG_MAPS, {"metadata": {"name": "settings", "namespace": "team"}})
    await asyncio.sleep(5)
    spec = (await stack.api.get(PLACEMENTS, "configmap-settings", namespace="team"))["spec"]
    reason = f"not among the clusters allowed for the namespace{UNLISTED}"
    assert (len(spec["clusters"]), spec["passedOver"]) == (1, [{"cluster": "m01", "why": reason}])


async def check_requests_for_new_copies(stack):
    take_requests(stack)
    before = await revision(stack)
    for number in range(OBJECTS):
        await stack.api.create(CONFIG_MAPS, config_map(f"settings-{number}", "1"))
    await asyncio.sleep(5)
    requests = take_requests(stack)
    assert requests["get", "configmaps"] == requests["apply", "configmaps"] == MEMBERS * OBJECTS
    assert await revision(stack) - before == 3 * OBJECTS, "the template, its Placement and that Placement's status"


async def check_restart(stack):
    loop, before, batches = asyncio.get_running_loop(), await revision(stack), [0]

    def count_sync(*_):
        """Count the objects that are synced before a callback that became ready can run."""
        if not batches[-1]:
            loop.call_soon(batches.append, 0)
        batches[-1] += 1
        return mock.DEFAULT

    await stack.stop_manager()
    with (
        mock.patch.object(request_metrics, "count") as count_request,
        mock.patch.object(sources, "SYNCS_PER_ITERATION", 2),
        mock.patch.object(apply, "render_for_member", wraps=apply.render_for_member, side_effect=count_sync),
        mock.patch.object(status_reporter, "status_with", wraps=status_reporter.status_with) as merge_status,
    ):
        await stack.start_manager()
        await asyncio.sleep(5)
    requests = take_requests(stack)
    assert {call.args[0] for call in count_request.call_args_list} == {"GET"}
    assert (await revision(stack), merge_status.call_count) == (before, 0)
    assert requests["get", "configmaps"] <= 2 * MEMBERS, "only those with each member's CAs are read"
    assert sum(batches) >= MEMBERS * OBJECTS
    assert max(batches) <= 2


async def test_long_queue_lets_other_tasks_run():
    queue, lengths = PriorityQueue(base_backoff=1, max_backoff=1), []
    for key in range(10):
        queue.add_slow(key)
    asyncio.get_running_loop().call_soon(lambda: lengths.append(len(queue)))
    assert [await queue.get() for _ in range(10)] == list(range(10))
    assert lengths == [10]


def test_rare_reasons_are_listed_for_each_cluster():
    rare = {f"a{number}": "it is cordoned" for number in range(MAX_PER_REASON)}
    common = {f"b{number}": "excluded" for number in range(90)}
    assert summarized(rare | common) == {**rare, "b0": f"excluded{UNLISTED}"}
