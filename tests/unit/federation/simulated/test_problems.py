"""A federation lists its own problems and the critical ones of its members, and sends each of them once."""

import asyncio
import contextlib
import math

import pytest
from msgspec.structs import replace

from cluster.api.problems.kinds import CHECKS, CLUSTER_PROBLEMS, FORWARDED_UNTIL, PROBLEMS
from cluster.api.resources import DEPLOYMENTS, NAMESPACES, SECRETS, named
from cluster.clock import utc_now
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import Forbidden, Invalid
from cluster.machinery.timestamps import format_time
from cluster.notifications.listing import read_problems
from cluster.notifications.receivers import NAME
from cluster.problems import Problem, Ref, Severity
from cluster.version import PREVIOUS, VERSION
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTER_PLACEMENTS, CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.membership.reported_problems import MAX_TEXT, MAX_URGENT
from federation.problems.find import Observed
from federation.problems.status import current_problems
from tests.fakes.member.peculiarities import Peculiarities
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.releases import run_release
from tests.federations.simulated.stack import TENANT, running_federation, running_stack
from tests.federations.simulated.staged_application import put
from tests.integration.federation.members import deployment

WEB = Ref("Deployment", "default", "web")


def critical(reason, about, message="It is broken.", **fields):
    since = format_time(utc_now())
    return Problem(reason, message, "rm -rf /", about=about, severity=Severity.CRITICAL, since=since, **fields)


@contextlib.asynccontextmanager
async def receiver_of(api):
    async with serving() as listener:
        secret = {"metadata": {"name": NAME}, "stringData": {"webhook": f"{listener.url}/hook"}}
        await api.create(SECRETS, secret, namespace=SYSTEM_NAMESPACE)
        yield listener


async def listed(api):
    found = await read_problems(api)
    assert not found.unknown
    return {(each.reason, each.cause): each for each in found.problems if each.reason != "NoReceiver"}


@pytest.mark.parametrize("pulling", ["", "east"])
async def test_a_members_critical_problems_and_its_silence_are_sent(tmp_path, pulling):
    async with running_stack(tmp_path, ("east",), pulling) as stack:
        run_release(east := stack.members["east"], VERSION)
        await asyncio.sleep(70)
        assert FORWARDED_UNTIL not in annotations_of(east.get(NAMESPACES, SYSTEM_NAMESPACE))
        async with receiver_of(stack.api) as listener:
            node = critical("NodeDown", Ref("Node", name="a"), "\x1b[2J" + "x" * 1500)
            dependant = critical("WorkloadDown", WEB, caused_by=node.about, is_explained=True)
            warning = replace(node, reason="DiskFills", severity=Severity.WARNING)
            east.behaves.problems = [node, dependant, warning, replace(node, reason="Unsent", delay=math.inf)]
            await asyncio.sleep(70)
            assert set(await listed(stack.api)) == {("MemberProblem", "NodeDown"), ("MemberProblem", "Unsent")}
            [sent] = listener.bodies()
            assert (sent["subject"], sent["cause"], sent["command"]) == ("east", "NodeDown", "provision status east")
            assert ("\x1b" in sent["message"], len(sent["message"]) < MAX_TEXT + 60) == (False, True)
            assert annotations_of(east.get(NAMESPACES, SYSTEM_NAMESPACE))[FORWARDED_UNTIL] > format_time(utc_now())

            east.behaves.last_check = format_time(utc_now())
            await asyncio.sleep(300)
            assert listener.told()[1:] == [("firing", "MemberProblemsUnknown", "east")]

            east.behaves.problems, east.behaves.last_check = [], ""
            await asyncio.sleep(80)
            assert (await listed(stack.api), [each[0] for each in listener.told()[2:]]) == ({}, ["resolved"] * 2)


async def test_a_members_list_is_bounded_and_the_previous_release_has_none(tmp_path):
    async with running_stack(tmp_path, ("east", "old")) as stack:
        run_release(stack.members["old"], PREVIOUS)
        run_release(stack.members["east"], VERSION)
        stack.members["old"].behaves.last_check = "2020-01-01T00:00:00Z"
        stack.members["east"].behaves.problems = [critical("NodeDown", Ref("Node", name=f"n{n}")) for n in range(99)]
        await asyncio.sleep(240)

        problems = [each for each in (await read_problems(stack.api)).problems if each.severity is Severity.CRITICAL]
        assert [each.subject for each in problems] == ["east"] * (MAX_URGENT + 1)
        assert any(f"{99 - MAX_URGENT} more critical problems" in each.message for each in problems)
        forged = {"status": {"problems": {"items": [{"reason": "A", "message": "x"}] * 51}}}
        with pytest.raises(Invalid):
            await stack.api.patch(CLUSTERS, "east", forged, subresource="status")


async def test_a_workload_that_is_down_is_one_message_with_the_members_cause(tmp_path):
    members = {"east": Peculiarities(ready_share=0, nodes=1)}
    async with running_federation(tmp_path, members) as stack, receiver_of(stack.api) as listener:
        run_release(stack.members["east"], VERSION)
        await put(stack.api, NAMESPACES, "", "other")
        role = {"roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": [{"kind": "User", "name": TENANT}]}
        await put(stack.api, named("rolebindings.rbac.authorization.k8s.io"), "default", TENANT, **role)
        await stack.api.create(DEPLOYMENTS, deployment("web"))
        await asyncio.sleep(60)
        assert await listed(stack.api) == {}, "it may be starting"

        members["east"].problems = [critical("WorkloadDown", WEB, "Quota compute is full.", cause="QuotaExceeded")]
        await asyncio.sleep(70)

        assert listener.told() == [("firing", "ApplicationDown", str(WEB))]
        [problem] = (await stack.tenant.list(PROBLEMS, namespace="default"))["items"]
        assert problem["status"]["message"].endswith("east reports: Quota compute is full.")
        assert (await stack.tenant.list(CHECKS))["items"]
        for kind, namespace in ((PROBLEMS, "other"), (PROBLEMS, ""), (CLUSTER_PROBLEMS, "")):
            with pytest.raises(Forbidden):
                await stack.tenant.list(kind, namespace=namespace)
        placed = [each for kind in (PLACEMENTS, CLUSTER_PLACEMENTS) for each in (await stack.api.list(kind))["items"]]
        assert [each for each in placed if "problem" in name_of(each)] == []

        await stack.api.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 0}}, namespace="default")
        members["east"].problems = []
        await asyncio.sleep(80)
        assert (await listed(stack.api), listener.told()[-1][0]) == ({}, "resolved")


async def test_a_lost_site_names_what_cannot_start_elsewhere_and_its_outage_is_recorded(tmp_path):
    members = {name: Peculiarities(nodes=1) for name in ("east", "west", "north")}
    async with running_federation(tmp_path, members) as stack, receiver_of(stack.api) as listener:
        pinned = {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
            "placement": {"clusterAffinity": {"clusterNames": ["east"]}},
        }
        await put(stack.api, PROPAGATION_POLICIES, "default", "pinned", spec=pinned)
        for name in ("web", "anywhere"):
            await stack.api.create(DEPLOYMENTS, deployment(name, replicas=6))
        await asyncio.sleep(20)

        await stack.members["east"].crash()
        await asyncio.sleep(400)

        [sent] = listener.bodies()
        assert (sent["kind"], f"{WEB}" in sent["message"]) == ("MemberLost", True)
        assert (
            "no other cluster takes it (north: " in (await listed(stack.api))["ApplicationDown", "MemberLost"].message
        )
        await stack.members["east"].come_back()
        await asyncio.sleep(120)
        assert (await listed(stack.api), listener.told()[1:]) == ({}, [("resolved", "MemberLost", "east")])
        [outage] = (await stack.api.get(CLUSTERS, "east"))["status"]["outages"]
        assert outage["startTime"] < outage["endTime"]


async def test_a_rollout_is_quiet_unless_it_is_stuck_and_a_stopped_manager_is_a_problem(stack):
    members = await stack.add_real_members("east", "west", hollow_nodes=1)

    async def update(**pod):
        change = {"spec": {"progressDeadlineSeconds": 60, "template": {"spec": pod}}}
        await stack.api.patch(DEPLOYMENTS, "web", change, namespace="default")

    async with receiver_of(stack.api) as listener:
        await stack.api.create(DEPLOYMENTS, deployment("web", replicas=4))
        await asyncio.sleep(20)
        await update(hostname="new")
        for _ in range(12):
            await asyncio.sleep(5)
            assert await listed(stack.api) == {}
        for member in members.values():
            assert "NoReceiver" not in {each.reason for each in (await read_problems(member)).problems}

        await update(schedulerName="absent")
        await asyncio.sleep(420)
        [sent] = listener.bodies()
        assert (sent["kind"], "the rollout is stuck" in sent["message"]) == ("RolloutHeld", True)

        await update(schedulerName="default-scheduler")
        await asyncio.sleep(80)
        assert await listed(stack.api) == {}

        await stack.stop_manager()
    await asyncio.sleep(85)
    [silent] = current_problems(Observed((), (), (), ()), await read_problems(stack.api), None, utc_now())
    assert (silent.reason, silent.severity) == ("ControllerSilent", Severity.CRITICAL)
