"""How the web UI shows the list of problems. The tests write that list, with the controller manager's own code."""

import datetime as dt
from collections.abc import AsyncIterator, Iterator

import pytest
from msgspec.structs import replace

from cluster.api import resources
from cluster.api.problems.kinds import ACKNOWLEDGED, CHECKS, CURRENT, MANIFEST
from cluster.api.problems.records import STALE_SECONDS, place_of
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.timestamps import format_time
from cluster.notifications.listing import Listing
from cluster.problems import Problem, Ref, Severity
from cluster.testing import ControlPlane, control_plane
from tests.integration.accessibility import accessibility_problems
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.web_page import (
    STATEFUL_SET,
    browser as browser,
    has_row,
    has_state,
    kubectl,
    look_at,
    page as page,
    select_namespace,
    shown_problems,
    shows,
    sign_in,
    text_problems,
)

pytestmark = NEEDS_CHROMIUM
HOSTILE = "<img src=x onerror=window.ran=1>"
NODE, DB = Ref("Node", name="node-1"), Ref("StatefulSet", "shop", "db")
CLAIM = Ref("PersistentVolumeClaim", "shop", "data-db-0")
DEAD_NODE = Problem(
    "KubeNodeNotReady",
    "Node node-1 does not respond.",
    "provision status dev",
    severity=Severity.CRITICAL,
    about=NODE,
    cause="NodeUnreachable",
    remedy="Start its host.",
)
STOPPED = Problem(
    "WorkloadDown",
    f"It has no ready Pod. {HOSTILE}",
    severity=Severity.CRITICAL,
    about=DB,
    cause="NodeDown",
    caused_by=NODE,
    is_explained=True,
)
NO_BACKUP = Problem("NoBackup", "The claim has no backup.", about=CLAIM)


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with control_plane(hollow_nodes=1, controllers="*,-notification-controller") as running:
        kubectl(running, "apply", "--server-side", "--force-conflicts", "-f", MANIFEST)
        kubectl(running, "create", "namespace", "shop")
        kubectl(running, "create", "-n", "shop", "-f", "-", stdin=STATEFUL_SET.format(name="db"))
        kubectl(running, "rollout", "status", "-n", "shop", "statefulset/db")
        yield running


@pytest.fixture
async def api(plane: ControlPlane) -> AsyncIterator[ApiClient]:
    async with ApiClient.from_kubeconfig(plane.kubeconfig) as client:
        yield client


async def report(api: ApiClient, *problems: Problem, unchecked: tuple[str, ...] = (), age: float = 0) -> None:
    time = utc_now() - dt.timedelta(seconds=age)
    await Listing(api).write([replace(problem, since=format_time(time)) for problem in problems], unchecked, time)


async def has_heading(page: Page, text: str) -> None:
    await page.until(f"document.querySelector('.sentence')?.innerText === '{text}'")


async def test_problems_are_grouped_under_their_cause(page: Page, plane: ControlPlane, api: ApiClient) -> None:
    await report(api, DEAD_NODE, STOPPED, NO_BACKUP)
    await sign_in(page, plane.url, plane.token)
    await has_heading(page, "2 problems need attention")
    await has_row(page, "node-1", "does not respond", "Start its host.", "provision status dev", "ago", HOSTILE)
    shown = await shown_problems(page)
    assert shown is not None
    assert [(each["reason"], each["name"], each["under"]) for each in shown] == [
        ("KubeNodeNotReady", "node-1", ""),
        ("WorkloadDown", "db", "KubeNodeNotReady"),
        ("NoBackup", "data-db-0", ""),
    ]
    for width in (1400, 375):
        await page.size(width, 812)
        assert await accessibility_problems(page) + await text_problems(page) == []
    assert await page.run("window.ran") is None

    resource, key = place_of(NO_BACKUP)
    for day, heading in (("2999-01-01", "1 problem needs attention"), ("2020-01-01", "2 problems need attention")):
        await api.patch(resource, key.name, {"metadata": {"annotations": {ACKNOWLEDGED: day}}}, namespace="shop")
        await has_heading(page, heading)
    await report(api)
    await has_heading(page, "No problems found")


async def test_open_pages_take_their_states_from_the_list(page: Page, plane: ControlPlane, api: ApiClient) -> None:
    page.expected = ("/stats/summary",)  # hollow nodes measure nothing
    await sign_in(page, plane.url, plane.token)
    for address, name, before, after in (
        ("workloads", "db", ("Running", "good"), ("Node down", "bad")),
        ("statefulsets/shop/db", "db-0", ("Running", "good"), ("Node down", "bad")),
        ("pods/shop/db-0", "db-0", ("Running", "good"), ("Node down", "bad")),
        ("nodes", "node-1", ("Ready", "good"), ("Node unreachable", "bad")),
        ("storage", "data-db-0", ("Depends on its node", "quiet"), ("No backup", "warn")),
    ):
        await report(api)
        await look_at(page, address)
        await has_state(page, name, *before)
        await report(api, DEAD_NODE, STOPPED, NO_BACKUP)
        await has_state(page, name, *after)
        await page.until("!document.querySelector('.state[data-tone=good]')")
    await look_at(page, "pods/shop/db-0")
    await has_row(page, "It has no ready Pod.", "Caused by Node node-1")


async def test_list_that_may_lack_problems_is_unknown(page: Page, plane: ControlPlane, api: ApiClient) -> None:
    await report(api, age=STALE_SECONDS + 5)
    await sign_in(page, plane.url, plane.token)
    await shows(page, "Problems are unknown", "last checked for problems at")
    await look_at(page, "workloads")
    await shows(page, "last checked for problems at")
    await has_state(page, "db", "Running", "quiet")

    await report(api, unchecked=("workloads",))
    assert await shown_problems(page) is None
    await shows(page, "Problems are unknown", "These checks could not run: workloads.")
    await api.delete(CHECKS, CURRENT)
    await shows(page, "Problems are unknown", "has not checked for problems yet")

    await report(api)
    await has_heading(page, "No problems found")
    await select_namespace(page, "shpo")
    await shows(page, "Problems are unknown", "The namespace shpo does not exist.")


@pytest.mark.parametrize(("error", "heading"), [(3600, "No problems found"), (-3600, "Problems are unknown")])
async def test_age_of_the_list_is_judged_by_the_servers_clock(
    page: Page, plane: ControlPlane, api: ApiClient, error: int, heading: str
) -> None:
    await page.send(
        "Page.addScriptToEvaluateOnNewDocument", source=f"Date.now = ((now) => () => now() + {error}000)(Date.now)"
    )
    await report(api, age=max(0, -error))
    await sign_in(page, plane.url, plane.token)
    await has_heading(page, heading)


async def test_user_sees_only_what_they_may_read_and_learns_what_is_left_out(
    page: Page, plane: ControlPlane, api: ApiClient
) -> None:
    kubectl(plane, "create", "serviceaccount", "-n", "shop", "viewer")
    kubectl(plane, "create", "rolebinding", "-n", "shop", "view", "--clusterrole=view", "--serviceaccount=shop:viewer")
    token = kubectl(plane, "create", "token", "-n", "shop", "viewer").strip()
    elsewhere = replace(NO_BACKUP, about=Ref(resources.PODS.kind, "default", "other"), subject="")
    await report(api, DEAD_NODE, STOPPED, elsewhere)
    await sign_in(page, plane.url, token)
    await shows(page, "1 problem needs attention", "Caused by Node node-1", "such as those of nodes")
    assert [each["name"] for each in await shown_problems(page) or ()] == ["db"]
    await report(api, DEAD_NODE, elsewhere)
    await has_heading(page, "No problems in what you may view")

    kubectl(plane, "create", "role", "pods", "--verb=list,watch", "--resource=pods")
    kubectl(plane, "create", "rolebinding", "pods", "--role=pods", "--serviceaccount=shop:viewer")
    await select_namespace(page, "default")
    await shows(page, "Problems are unknown", "permission to view the problems of the namespace default")
