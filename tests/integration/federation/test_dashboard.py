"""The dashboard in a real Chromium: its content, live updates, and protection against script injection."""

import asyncio
import datetime as dt
import json
import pathlib
import re

import aiohttp

from cluster.api.resources import NAMESPACES, SERVICES
from cluster.client.rest import ApiClient
from cluster.machinery.timestamps import format_time
from federation.api.kinds import GROUP, VERSION
from federation.api.resources import CLUSTERS, DNS_POLICIES, DNS_RECORD_SETS, PLACEMENTS, PROTECTED_APPLICATIONS
from tests.federations.simulated.objects import Objects
from tests.integration.control_plane_processes import TOKEN
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.federation.dashboard import (
    HOSTILE,
    LIVE,
    VIEWER,
    add_cluster,
    api as api,
    federation as federation,
    page as page,
    place,
    set_status,
    sign_in,
    text,
)
from tests.integration.federation.processes import Endpoint, federation_apiserver
from tests.integration.web_page import browser as browser
from tests.ports import free_ports

pytestmark = NEEDS_CHROMIUM


async def add_namespace(api: ApiClient, name: str) -> None:
    await api.create(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})


async def names_read_aloud(page: Page, role: str) -> list[str]:
    tree = await page.send("Accessibility.getFullAXTree")
    return [
        node["name"]["value"] for node in tree["nodes"] if node.get("role", {}).get("value") == role and "name" in node
    ]


async def test_page_is_static_public_and_has_a_strict_csp(federation: Endpoint) -> None:
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=False)) as anonymous:
        async with anonymous.get(f"{federation.url}/board", allow_redirects=False) as moved:
            assert (moved.status, moved.headers["Location"]) == (308, "/board/")
        async with anonymous.get(f"{federation.url}/board/") as response:
            policy = response.headers["Content-Security-Policy"]
            html = await response.text()
            assert "default-src 'none'" in policy
            assert "unsafe" not in policy
            assert "http" not in policy
            assert TOKEN not in html
            assert "<title>Federation demo</title>" in html
            again = {"If-None-Match": response.headers["ETag"]}
        async with anonymous.get(f"{federation.url}/board/", headers=again) as same:
            assert same.status == 304
        for path in ("/board/serving.py", "/board/..%2fserving.py", "/board/static/", "/boards"):
            async with anonymous.get(federation.url + path) as response:
                assert response.status in (401, 404), path
        async with anonymous.post(f"{federation.url}/board/") as response:
            assert response.status == 405
        async with anonymous.get(f"{federation.url}/apis/federation/v1beta1/clusters") as response:
            assert response.status == 401


async def test_dashboard_shows_placement_and_health(page: Page, federation: Endpoint, api: ApiClient) -> None:
    await add_namespace(api, "shop")
    for name, region, phase in (
        ("east", "us-east-1", "Ready"),
        ("west", "us-west-2", "Suspect"),
        ("fra", "eu-central-1", "Unreachable"),
    ):
        await add_cluster(api, name, region, phase)
    applied = {"state": "Applied", "wanted": 3, "status": {"replicas": 3, "readyReplicas": 3}}
    failed = {"state": "Failed", "wanted": 2, "message": "exceeded quota: compute"}
    gone = [{"cluster": "fra", "why": "Evicted", "propagation": "Background"}]
    await place(api, "shop", "web", {"east": applied, "west": failed}, policy="shop/spread", tombstones=gone)
    record = {
        "name": "web.shop.prod.svc.fed.example.com",
        "type": "A",
        "ttl": 5,
        "stale": True,
        "targets": [{"value": "192.0.2.7", "cluster": "east"}],
    }
    record_set = {"apiVersion": VERSION, "kind": "DNSRecordSet", "metadata": {"name": "web", "namespace": "shop"}}
    await api.create(DNS_RECORD_SETS, {**record_set, "spec": {"records": [record]}})
    await api.create(SERVICES, {"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}, namespace="shop")
    weights = [{"cluster": "east", "weight": 3}, {"cluster": "west", "weight": 1}]
    weighted = {"serviceNames": ["web"], "strategy": "Weighted", "weights": weights}
    policy = {"apiVersion": VERSION, "kind": "DNSPolicy", "metadata": {"name": "by-weight", "namespace": "shop"}}
    await api.create(DNS_POLICIES, {**policy, "spec": weighted})

    page.expected = ("401",)
    await sign_in(page, federation.url, "wrong")
    await page.until("document.getElementById('sign-in-error').textContent === 'This token is not accepted.'")
    await sign_in(page, federation.url)
    await page.until(LIVE)

    await page.until("document.querySelectorAll('.tile').length === 3")
    parts = await page.run("[...document.querySelectorAll('.part h2')].map((one) => one.textContent)")
    assert parts == ["Americas", "Europe, Middle East and Africa"]
    tiles = await names_read_aloud(page, "button")
    assert "east, Ready, region us-east-1, v1.36.2 · 2/3 nodes · 1 zone, CPU 85 percent requested of 8, " in "\n".join(
        tiles
    )
    assert any(tile.startswith("fra, Unreachable, region eu-central-1") for tile in tiles)
    totals = await text(page, "#totals")
    assert "✕ 1 Unreachable" in totals
    assert "1 failing" in totals
    assert "1 stale" in totals

    await page.run("document.querySelector('.row').click()")
    shown = await text(page, "#details")
    for expected in (
        "shop/web",
        "Failed",
        "3/3",
        "–/2",
        "exceeded quota: compute",
        "shop/spread",
        "Moved from",
        "Evicted",
    ):
        assert expected in shown
    assert await text(page, ".tile[data-health=Ready] .badge") == "3/3"
    await page.run("document.getElementById('tab-names').click()")
    await page.run("document.querySelector('.row').click()")
    await page.until("document.getElementById('details').innerText.includes('by-weight')")
    shown = await text(page, "#details")
    assert "Weighted: east 3, west 1" in shown
    for expected in ("web.shop.prod.svc.fed.example.com", "192.0.2.7", "east", "serving stale records"):
        assert expected in shown

    # A reloaded tab stays signed in, and signing out clears the token.
    await page.open(f"{federation.url}/board/")
    await page.until(LIVE)
    await page.run("document.getElementById('sign-out').click()")
    assert await page.run("sessionStorage.length") == 0


async def test_problems_are_listed_first_with_response_and_next_step(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    def ago(minutes: int) -> str:
        return format_time(dt.datetime.now(dt.UTC) - dt.timedelta(minutes=minutes))

    await add_namespace(api, "shop")
    await add_cluster(api, "east", "eu-1", nodes={"total": 3, "ready": 3})
    lost = {"type": "Ready", "status": "False", "reason": "ClusterNotReachable", "lastTransitionTime": ago(5)}
    await add_cluster(api, "west", "eu-2", "Unreachable", conditions=[lost])
    ready = {"state": "Applied", "wanted": 4, "status": {"replicas": 5, "readyReplicas": 5}}
    gone = [{"cluster": "west", "why": "Evicted", "propagation": "Background", "since": ago(4)}]
    await place(api, "shop", "web", {"east": ready}, tombstones=gone)
    down = {"type": "Available", "status": "False", "lastTransitionTime": ago(7)}
    half = {"replicas": 4, "readyReplicas": 1, "conditions": [down]}
    await place(api, "shop", "cart", {"east": {"state": "Applied", "wanted": 4, "status": half}})
    stuck = {"succeeded": 1, "active": 2, "ready": 0, "startTime": ago(6)}
    await place(api, "shop", "import", {"east": {"state": "Applied", "wanted": 4, "status": stuck}}, job=True)
    await sign_in(page, federation.url)
    await page.until(LIVE)
    await page.until("document.querySelectorAll('.trouble').length === 3")
    shown = await text(page, "#troubles")
    for expected in (
        "Cluster west is unreachable",
        "1 application that ran there runs in east.",
        "federate leave west --force",
        "Deployment shop/cart: 1 of 4 replicas are ready",
        "Job shop/import: its Pods do not start",
    ):
        assert expected in shown
    assert len(re.findall(r"for \d+ min", shown)) == 3
    assert "had 3 nodes" in await text(page, ".tile[data-health=Unreachable]")
    assert "1/4 done" in await text(page, "#lists")
    assert "Moved from west" in await text(page, "#lists")
    assert "4/4 ready" in await text(page, "#lists")
    assert "Deployment shop/web moved from cluster west" in await text(page, "#story")
    await page.run("[...document.querySelectorAll('.trouble')].at(-1).click()")
    await page.until("document.getElementById('details').innerText.includes('No Pods found')")
    for width in (375, 1440):
        await page.size(width, 800)
        assert await page.run("document.documentElement.scrollWidth") == width


async def test_applications_show_where_their_data_is_and_whether_they_could_fail_over(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    await add_namespace(api, "shop")
    await add_cluster(api, "east", "eu-1")
    ready = {"state": "Applied", "status": {"replicas": 1, "readyReplicas": 1}}
    await place(api, "shop", "db", {"east": ready}, follows={"schedule": "nightly", "origin": "o"})
    now = format_time(dt.datetime.now(dt.UTC))
    data = {"cluster": "east", "backup": {"name": "b", "time": now}, "backupTime": now}
    data["places"] = [{"source": "Copy", "cluster": "west", "time": now}]
    schedule = {"apiVersion": "backup.hanse.io/v1beta1", "kind": "BackupSchedule", "name": "nightly", "uid": "2"}
    await place(
        api,
        "shop",
        "nightly",
        {"east": {"state": "Applied"}},
        template=schedule | {"namespace": "shop"},
        data={"cluster": "east", "application": "shop/nightly"},
    )
    await api.create(PROTECTED_APPLICATIONS, {"metadata": {"name": "nightly", "namespace": "shop"}})
    facts = data

    async def set_readings(readings):
        status = {"parts": [{"namespace": "shop", "schedule": "nightly", "facts": facts, "readings": readings}]}
        await api.patch(PROTECTED_APPLICATIONS, "nightly", {"status": status}, namespace="shop", subresource="status")

    await set_readings({})
    await sign_in(page, federation.url)
    await page.until("document.getElementById('lists').innerText.includes('data in east · can fail over')")

    hold = {"reason": "NoStandby", "message": "no standby is available", "command": "federate uncordon west"}
    await set_readings({"holds": [hold]})

    await page.until("document.getElementById('lists').innerText.includes('data in east · failover at risk')")
    assert "federate uncordon west" in await text(page, "#troubles")
    await page.run("document.querySelector('.row').click()")
    await page.until("document.getElementById('details').innerText.includes('at risk: no standby is available')")

    command = "federate status --acknowledge host.shop.test"
    await set_readings({"warnings": [{"reason": "HostNotPublished", "message": "shop.test stays", "command": command}]})

    await page.until("document.getElementById('troubles').innerText.includes('shop/nightly: shop.test stays')")
    assert command in await text(page, "#troubles")

    drill = {"cluster": "west", "recovery": {"time": now, "seconds": 75, "source": "Backup"}}
    measured = {"recoveryObjective": 60, "recoverySeconds": 105, "recoverySource": "the drill in west"}
    data = {"drills": [drill], "measurements": measured}
    await set_readings(data)

    await page.until("/west: recovered .* in 75 s/.test(document.getElementById('details').innerText)")
    assert "the recovery time of 105 s exceeds the objective of 60 s" in await text(page, "#troubles")
    assert "continues from the copy in west, and loses the writes after" in await text(page, "#details")

    died = format_time(dt.datetime.now(dt.UTC) - dt.timedelta(minutes=9))
    wait = {"reason": "NodeLost", "message": "it waits for the node", "command": "federate data restore", "until": now}
    data = {"outage": {"message": "StatefulSet db has no ready Pod"}, "holds": [wait, hold]}
    data["deadNodes"] = [{"name": "east-2", "since": died, "claims": ["data-db-0"]}]
    await set_readings(data)
    await api.patch(CLUSTERS, "east", {"status": {"nodes": {"ready": 2, "total": 3}}}, subresource="status")

    await page.until("document.getElementById('troubles').innerText.includes('shop/nightly needs east-2')")
    await page.until("document.getElementById('lists').innerText.includes('data in east · application down')")
    troubles = await text(page, "#troubles")
    for told in ("shop/nightly is down in east: StatefulSet db has no ready Pod", "for 9 min", wait["command"]):
        assert told in troubles
    assert hold["message"] not in troubles, "only the main reason"
    await page.until("document.getElementById('details').innerText.includes('east-2 for 9 min, with data-db-0')")


async def test_no_duration_is_shown_if_no_status_says_since_when_pods_are_unready(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    await add_namespace(api, "shop")
    await add_cluster(api, "east", "eu-1")
    await place(api, "shop", "db", {"east": {"state": "Applied", "wanted": 1, "status": {"replicas": 1}}})
    changed = format_time(dt.datetime.now(dt.UTC) - dt.timedelta(minutes=31))
    applied = {
        "type": "Applied",
        "status": "True",
        "reason": "Everywhere",
        "message": "",
        "lastTransitionTime": changed,
    }
    await api.patch(PLACEMENTS, "db", {"status": {"conditions": [applied]}}, namespace="shop", subresource="status")
    await sign_in(page, federation.url)

    await page.until("document.getElementById('troubles').innerText.includes('0 of 1 replicas are ready')")

    assert "31 min" not in await text(page, "#troubles")


async def test_pods_are_shown_with_their_last_error(page: Page, federation: Endpoint) -> None:
    await page.open(f"{federation.url}/board/")
    owner = {"kind": "ReplicaSet", "name": "web-5d4"}
    ended = {"exitCode": 1, "reason": "Error", "message": "no database"}
    waiting = {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}}
    container = {"name": "main", "restartCount": 7, "state": waiting, "lastState": {"terminated": ended}}
    metadata = {"name": "web-5d4-x", "labels": {"federation.hanse.io/cluster": "east"}, "ownerReferences": [owner]}
    pod = {"metadata": metadata, "status": {"phase": "Running", "containerStatuses": [container]}}
    script = f"""import('/board/pods.js').then((pods) => {{
        const pod = {json.dumps(pod)};
        const [web, other] = ["web", "we"].map((name) => pods.isOf({{ kind: "Deployment", name }}, pod));
        return [web, other, pods.podRecords([pod])[0]];
    }})"""
    is_web, is_other, record = await page.run(script)
    assert (is_web, is_other) == (True, False)
    assert record == {
        "name": "web-5d4-x",
        "cluster": "east",
        "ready": False,
        "state": "CrashLoopBackOff",
        "restarts": 7,
        "error": "back-off; main exited with 1 (Error): no database",
    }


async def test_dashboard_follows_changes_and_reconnects_after_a_server_restart(
    page: Page, tmp_path: pathlib.Path
) -> None:
    [port] = free_ports(1)
    with federation_apiserver(tmp_path / "restarted", port=port) as federation:
        async with ApiClient.from_kubeconfig(federation.kubeconfig) as api:
            await add_cluster(api, "east", "us-east-1")
            await add_cluster(api, "west", "us-west-1")
            await sign_in(page, federation.url)
            await page.until(LIVE)
            await set_status(api, "east", {"phase": "Unreachable"})
            await page.until("document.querySelector('.tile[data-health=Unreachable]')")
            assert await text(page, "#spoken") == "Cluster east is Unreachable."
            isolated = {"type": "Isolated", "status": "True", "reason": "MembersLostAtOnce", "message": "cut off"}
            await set_status(api, "east", {"conditions": [isolated]})
            await page.until("document.querySelector('.tile[data-health=Isolated]')")
            assert "cut off" in await text(page, "#notices")
            waits = {"type": "DeletionsWait", "status": "True", "reason": "TooMany", "message": "40 of 100 are to go"}
            await set_status(api, "east", {"conditions": [waits]})
            await page.until("document.getElementById('notices').innerText.includes('40 of 100 are to go')")
            assert "deletions blocked" in await text(page, ".tile[data-health=Unreachable] .word")
            page.expected = ("ERR_CONNECTION", "ERR_EMPTY")  # the server stops below
            await api.delete(CLUSTERS, "west")
            await page.until("document.querySelectorAll('.tile').length === 1")
    await page.until("document.getElementById('live').textContent === 'Reconnecting'")
    with federation_apiserver(tmp_path / "restarted", port=port) as federation:
        async with ApiClient.from_kubeconfig(federation.kubeconfig) as api:
            await add_cluster(api, "north", "eu-north-1")
            await page.until(LIVE)
            await page.until("document.querySelectorAll('.tile').length === 2")
            await set_status(api, "north", {"phase": "Suspect"})
            await page.until("document.querySelector('.tile[data-health=Suspect]')")


async def test_object_content_is_displayed_and_never_executed(page: Page, federation: Endpoint, api: ApiClient) -> None:
    page.expected = ("404",)  # the record set's Service does not exist
    await add_namespace(api, "shop")
    reported = {"type": "Ready", "status": "False", "reason": HOSTILE, "message": HOSTILE}
    await add_cluster(api, "east", HOSTILE[:63], "Unreachable", kubernetesVersion=HOSTILE, conditions=[reported])
    message = {"state": "Failed", "message": HOSTILE * 20}
    passed = [{"cluster": HOSTILE, "why": HOSTILE}]
    await place(api, "shop", "web", {"east": message, HOSTILE: {"state": "Applied"}}, policy=HOSTILE, passedOver=passed)
    await place(api, "shop", "constructor", {"__proto__": {"state": "Applied"}})
    record = {"name": HOSTILE, "type": "A", "ttl": 5, "targets": [{"value": HOSTILE, "cluster": HOSTILE}]}
    record_set = {"apiVersion": VERSION, "kind": "DNSRecordSet", "metadata": {"name": "web", "namespace": "shop"}}
    await api.create(DNS_RECORD_SETS, {**record_set, "spec": {"records": [record]}})
    await sign_in(page, federation.url)
    await page.until(LIVE)
    await page.until("document.querySelectorAll('.row').length === 2")
    for click in (".tile", ".row", ".row:nth-child(2)", "#tab-names", ".row"):
        await page.run(f"document.querySelector('{click}').click()")
        assert await page.run("document.querySelectorAll('img:not([src=\"icon.svg\"]), script:not([src])').length") == 0
    assert HOSTILE[:60] in await text(page, "#details")
    assert await page.run("window.ran") is None


async def test_user_limited_to_one_namespace_sees_that_namespace(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    for namespace in ("shop", "billing"):
        await add_namespace(api, namespace)
        await place(api, namespace, f"{namespace}-web", {"east": {"state": "Applied"}})
    rule = {"apiGroups": [GROUP], "resources": ["placements", "dnsrecordsets"], "verbs": ["get", "list", "watch"]}
    viewer = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "viewer"}}
    binding = {"roleRef": {"kind": "Role", "name": "viewer"}, "subjects": [{"kind": "User", "name": "viewer"}]}
    shop = Objects(api, "shop")
    await shop.put({**viewer, "kind": "Role", "rules": [rule]}, {**viewer, "kind": "RoleBinding", **binding})
    page.expected = ("403",)
    await sign_in(page, federation.url, VIEWER)
    for kind in ("placements", "clusters"):
        await page.until(f"document.getElementById('notices').innerText.includes('You may not read {kind}')")
    assert await page.run("document.querySelectorAll('.row').length") == 0
    await page.run("document.getElementById('scope').focus()")
    await page.type("shop")
    await page.press("Enter")
    await page.until("document.querySelector('.row')?.innerText.includes('shop-web')")
    assert await page.run("document.querySelectorAll('.row').length") == 1


async def test_keyboard_navigation_with_hundreds_of_objects_and_100_clusters(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    await add_namespace(api, "shop")
    names = [f"c{number:03}" for number in range(100)]

    async def join(start: int) -> None:
        for number in range(start, 100, 10):
            await add_cluster(api, names[number], f"eu-{number % 7}")

    await asyncio.gather(*map(join, range(10)))

    async def some(start: int) -> None:
        for number in range(start, 300, 20):
            chosen = {names[(number + more) % 100]: {"state": "Applied"} for more in range(3)}
            await place(api, "shop", f"app-{number:03}", chosen)

    await asyncio.gather(*map(some, range(20)))
    await sign_in(page, federation.url)
    await page.until(LIVE)
    await page.until("document.getElementById('count').textContent === '300 objects'")
    assert await page.run("document.querySelectorAll('.row').length") < 60
    assert await page.run("document.querySelectorAll('.tile').length") == 100

    await page.run("document.querySelector('[role=listbox]').focus()")
    await page.press("End")
    await page.press("Enter")
    assert "shop/app-299" in await text(page, "#details")
    assert await page.run("document.querySelectorAll('.tile.lit').length") == 3
    await page.press("Escape")
    assert await page.run("document.getElementById('details').hidden")
    await page.run("document.querySelector('.tile').focus()")
    await page.press("ArrowRight")
    await page.press("Enter")
    assert (await text(page, "#details")).startswith("×\nCluster")
    await page.run("document.getElementById('filter').focus()")
    await page.type("app-2 c0")
    await page.until("/^[0-9]+ of 300 objects$/.test(document.getElementById('count').textContent)")
    assert len(await names_read_aloud(page, "option")) > 10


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
