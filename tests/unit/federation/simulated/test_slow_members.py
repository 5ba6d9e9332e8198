"""Reads across members wait for a slow member that is Ready, and hardly at all for one that is not."""

import pytest

from cluster.api.resources import PODS
from cluster.apiserver.flags import options
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import Forbidden
from federation.api.resources import CLUSTERS
from federation.apiserver.__main__ import federation_flags
from federation.apiserver.views.member_request import TIMEOUT_ANNOTATION
from federation.host.objects import Query, get
from federation.membership.fleet import Fleet
from federation.membership.member_clients import Member
from tests.fakes.member.generated import pods
from tests.federations.simulated.stack import running_apiserver

BOTH, ONLY_FAST = ["fast-000000", "slow-000000"], ["fast-000000"]
CASES = pytest.mark.parametrize(
    ("ready", "latency", "seconds", "expected"),
    [
        ("True", 8, None, BOTH),
        ("True", 12, None, ONLY_FAST),
        ("True", 12, 20, BOTH),
        ("True", 3, 2, ONLY_FAST),
        ("Unknown", 1, 20, ONLY_FAST),
        ("False", 1, None, ONLY_FAST),
        ("False", 0.5, None, BOTH),
    ],
)


async def add_members(stack, ready, latency):
    for name, status in (("fast", "True"), ("slow", ready)):
        member = await stack.add(name)
        member.api.store.fill(*pods(1, name))
        conditions = [{"type": "Ready", "status": status}]
        await stack.api.patch(CLUSTERS, name, {"status": {"conditions": conditions}}, subresource="status")
    stack.members["slow"].behaves.latency = latency


def names(objects):
    return [obj["metadata"]["name"] for obj in objects]


@CASES
async def test_list_waits_according_to_readiness(tmp_path, ready, latency, seconds, expected):
    async with running_apiserver(tmp_path, seconds) as stack:
        await add_members(stack, ready, latency)
        assert names((await stack.api.list(PODS))["items"]) == expected


async def test_annotation_extends_the_wait_for_one_member(stack):
    async def annotate(value):
        await stack.api.patch(CLUSTERS, "slow", {"metadata": {"annotations": {TIMEOUT_ANNOTATION: value}}})

    await add_members(stack, "True", 12)
    await annotate("20s")
    for value in ("", "0s", "20", "-1s", "soon"):
        with pytest.raises(Forbidden, match="must be a positive duration"):
            await annotate(value)
    assert names((await stack.api.list(PODS))["items"]) == BOTH


async def test_get_and_watch_wait_for_a_slow_member(stack):
    await add_members(stack, "True", 8)
    assert names([await stack.api.get(PODS, "slow-000000", namespace="default")]) == ["slow-000000"]
    events = [event async for event in stack.api.watch(PODS, timeout_seconds=30)]
    assert names(event.object for event in events if event.type == "ADDED") == BOTH


@CASES
async def test_federate_get_waits_according_to_readiness(stack, ready, latency, seconds, expected):
    await add_members(stack, ready, latency)
    clusters = {name: await stack.api.get(CLUSTERS, name) for name in stack.members}
    members = {
        name: Member(name, member.config, await stack.exits.enter_async_context(ApiClient(member.config)))
        for name, member in stack.members.items()
    }
    query = Query("pods", seconds=seconds) if seconds else Query("pods")
    result = await get(Fleet(stack.api, clusters, members), query, as_table=False)
    assert names(result.items) == expected
    assert result.warnings == (() if expected == BOTH else ("cluster slow is omitted: it did not respond in time",))


def test_timeout_flag_is_a_positive_duration(capsys):
    arguments = [
        "-v=2",
        "--member-response-timeout=1m",
        "--federation-name",
        "prod",
        "--etcd-servers=embedded://:memory:",
    ]
    parsed = options.parse(arguments, profile_flags=federation_flags())
    expected = {"federation_name": "prod", "member_response_timeout": 60, "dns_name_servers": None}
    assert (parsed.profile_flags, parsed.verbosity) == (expected, 2)
    for value in ("0", "soon"):
        with pytest.raises(SystemExit):
            options.parse([f"--member-response-timeout={value}"], profile_flags=federation_flags())
        assert "--member-response-timeout" in capsys.readouterr().err.splitlines()[-1]
