"""A running federation's dashboard at the addresses that `federate ui` prints, in a browser that checks its CA."""

import asyncio
import contextlib

import pytest

from cluster.api.resources import SERVICE_ACCOUNTS
from cluster.testing import control_plane
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.host.dashboard import ACCOUNT
from tests.integration.federation import chromium
from tests.integration.federation.agents import federation_of_servers
from tests.integration.federation.dashboard import LIVE, green_texts, shows, sign_in
from tests.integration.federation.members import deployment
from tests.integration.federation.operated import operated
from tests.waiting import until

pytestmark = [chromium.NEEDS_CHROMIUM, pytest.mark.timeout(300)]

LISTED = "[...document.querySelectorAll('#problems .problem-message')].map((one) => one.textContent).sort()"


@contextlib.asynccontextmanager
async def signed_in(address, login):
    async with chromium.page(address) as page:
        await page.size(1440, 900)
        await sign_in(page, login["url"].removesuffix("/board/"), login["token"])
        await page.until(LIVE)
        yield page
        assert page.complaints == []


def test_a_browser_that_trusts_the_ca_shows_the_problems_of_the_status_until_its_token_ends(tmp_path):
    async def look(trusting, other):
        async with chromium.page(other) as page:
            refused = await page.send("Page.navigate", url=login["url"])
            assert refused["errorText"] == "net::ERR_CERT_AUTHORITY_INVALID"
        async with signed_in(trusting, login) as page:
            await page.until("document.querySelector('#problems [data-reason=ApplicationDown]')", 120)
            await shows(page, "#problems", "Deployment default/web has no ready Pod: east", "missing", "No receiver")

            async def are_equal():
                listed = operator.json("status")["problems"]
                return await page.run(LISTED) == sorted(each["message"] for each in listed) and listed

            problems = await until(are_equal, "the page has the problems of the status")
            (tmp_path / "page.png").write_bytes(await page.screenshot())

            [hint] = [each["remedy"].split("`")[-2] for each in problems if each["kind"] == "NoReceiver"]
            operator.run(*hint.split()[1:], "--until=2999-01-01")
            await shows(page, "#problems", "Acknowledged until 2999-01-01")
            assert "Acknowledged: No receiver" in operator.run("status", "--check", code=1)

            page.expected = ("401",)
            await asyncio.to_thread(operator.api.delete, SERVICE_ACCOUNTS, ACCOUNT, SYSTEM_NAMESPACE)
            await page.until("document.getElementById('sign-in-error').innerText.includes('no longer accepted')", 90)

    with operated(tmp_path / "hanse") as operator, control_plane(hollow_nodes=1) as member:
        operator.join("east", member)
        web = deployment("web")
        web["spec"]["template"]["spec"]["serviceAccountName"] = "missing"
        operator.api.create(web)
        login = operator.json("ui")
        with (
            chromium.browser(tmp_path / "trusting", [operator.folder / "pki" / "ca.crt"]) as trusting,
            chromium.browser(tmp_path / "other", []) as other,
        ):
            asyncio.run(look(trusting, other))


def test_the_dashboard_of_another_host_continues_when_one_stops(etcd_url, tmp_path):
    async def look(address):
        [second] = login["otherUrls"]
        async with signed_in(address, login) as lost, signed_in(address, login | {"url": second}) as page:
            lost.expected = ("ERR_CONNECTION", "ERR_EMPTY", "WebSocket")

            servers[0].process.kill()

            await shows(lost, "#notices", "The API server does not respond. This page was last updated at")
            await shows(lost, "#problems", "The list cannot be read from the API server")
            assert await green_texts(lost) == []
            assert world.federate("ui")["url"] == second
            world.federate("join", "edge", "--pull")
            await shows(page, "#problems", "Member cluster edge is Pending.")
            await page.until(LIVE)

    with federation_of_servers(tmp_path / "hanse", etcd_url, 2) as (world, servers):
        login = world.federate("ui")
        assert login["url"] == f"{servers[0].url}/board/"
        with chromium.browser(tmp_path / "browser", [world.folder / "pki" / "ca.crt"]) as address:
            asyncio.run(look(address))
