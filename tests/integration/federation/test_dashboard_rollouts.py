"""The dashboard shows the progress of a rollout."""

from cluster.client.rest import ApiClient
from federation.api.resources import PLACEMENTS
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.federation.dashboard import (
    HOSTILE,
    LIVE,
    add_cluster,
    api as api,
    federation as federation,
    page as page,
    place,
    sign_in,
    text,
)
from tests.integration.federation.processes import Endpoint
from tests.integration.web_page import browser as browser

pytestmark = NEEDS_CHROMIUM


async def test_dashboard_follows_a_rollout(page: Page, federation: Endpoint, api: ApiClient) -> None:
    for name in ("east", "west"):
        await add_cluster(api, name, name)
    clusters = [
        {"name": "east", "stage": "remaining", "state": "Waiting", "revision": "a"},
        {"name": "west", "stage": "canary", "state": "Updated", "revision": "b", "trafficPercent": 10},
    ]
    rollout = {"phase": "Soaking", "message": "it soaks", "target": "b", "stages": ["canary", "remaining"]}
    applied = {name: {"state": "Applied", "status": {"readyReplicas": 1}} for name in ("east", "west")}
    await place(api, "default", "web", applied, rollout={**rollout, "clusters": clusters})
    await sign_in(page, federation.url)
    await page.until(LIVE)
    await page.until("document.querySelector('.row')?.innerText.includes('Rolling out')")
    await page.run("document.querySelector('.row').click()")
    shown = " ".join((await text(page, "#details")).split())
    assert "1 of 2 clusters updated; it soaks" in shown
    assert "west canary ✓ Updated new 10 % east remaining … Waiting previous as usual" in shown

    halted = {"spec": {"rollout": {"phase": "Halted", "message": HOSTILE}}}
    await api.patch(PLACEMENTS, "web", halted, namespace="default", patch_type="merge")
    await page.until("document.body.innerText.includes('The rollout of Deployment default/web is halted: <img')")
    assert await page.run("window.ran ?? 0") == 0
