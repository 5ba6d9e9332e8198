"""The dashboard in a real Chromium: its content, live updates, and protection against script injection."""

import asyncio
import contextlib
import datetime as dt
import json
import pathlib
from dataclasses import replace

import aiohttp

from cluster.api.problems.kinds import CHECKS, PROBLEMS
from cluster.api.resources import NAMESPACES, SERVICES, Resource, named
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import Forbidden
from cluster.machinery.timestamps import format_time
from federation.api.kinds import VERSION
from federation.api.resources import (
    CLUSTERS,
    DATA_OPERATIONS,
    DNS_POLICIES,
    DNS_RECORD_SETS,
    PLACEMENTS,
    PROTECTED_APPLICATIONS,
)
from federation.controller_manager.default_roles import DefaultRoles
from tests.federations.simulated.stack import background
from tests.integration.control_plane_processes import TOKEN
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.federation.dashboard import (
    HOSTILE,
    LIVE,
    VIEWER,
    add_cluster,
    api as api,
    federation as federation,
    green_texts,
    page as page,
    place,
    report,
    set_status,
    shows,
    sign_in,
    text,
)
from tests.integration.federation.processes import Endpoint, federation_apiserver
from tests.integration.web_page import browser as browser
from tests.ports import free_ports
from tests.waiting import until

pytestmark = NEEDS_CHROMIUM


async def add_namespace(api: ApiClient, name: str) -> None:
    await api.create(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})


def ago(minutes: int) -> str:
    return format_time(dt.datetime.now(dt.UTC) - dt.timedelta(minutes=minutes))


async def may_list(client: ApiClient, resource: Resource, namespace: str) -> bool:
    with contextlib.suppress(Forbidden):
        return bool(await client.list(resource, namespace=namespace))
    return False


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


async def test_a_lost_site_is_one_problem_and_its_applications_say_why_they_are_down(
    page: Page, federation: Endpoint, api: ApiClient, tmp_path: pathlib.Path
) -> None:
    await add_namespace(api, "shop")
    await add_cluster(api, "east", "eu-1", nodes={"total": 3, "ready": 3})
    lost = {"type": "Ready", "status": "False", "reason": "ClusterNotReachable", "lastTransitionTime": ago(5)}
    await add_cluster(api, "west", "eu-2", "Unreachable", conditions=[lost])
    ready = {"state": "Applied", "wanted": 4, "status": {"replicas": 5, "readyReplicas": 5}}
    gone = [{"cluster": "west", "why": "Evicted", "propagation": "Background", "since": ago(4)}]
    await place(api, "shop", "web", {"east": ready}, tombstones=gone)
    pinned = {"west": {"state": "Applied", "status": {"replicas": 1, "readyReplicas": 1}}}
    await place(api, "shop", "admin", pinned, passedOver=[{"cluster": "east", "why": "the policy does not select it"}])
    quota = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota: compute"}
    await place(api, "shop", "cart", {"east": {"state": "Applied", "status": {"conditions": [quota]}}}, tombstones=gone)
    await report(api)
    await sign_in(page, federation.url)

    await shows(page, "#problems", "2 problems need attention", "It affects Deployment shop/admin.")
    await shows(page, "#problems", "no other cluster takes it (east: the policy does not select it)")
    await shows(page, "#problems", "east rejects its Pods: exceeded quota: compute")
    await shows(page, "#problems", "may have writes that no other cluster has, so run `federate leave west --force`")
    await shows(page, "#totals", "2 failing")
    rows = " ".join((await text(page, "#lists")).split())
    assert "admin Deployment in shop Application down 1 cluster · –/1 ready" in rows
    assert "Moved from west 1 cluster · 4/4 ready" in rows
    assert "had 3 nodes" in await text(page, ".tile[data-health=Unreachable]")
    assert "Deployment shop/web moved from cluster west" in await text(page, "#story")
    await page.run("document.querySelector('#problems [data-about$=cart] .link').click()")
    await shows(page, "#details", "exceeded quota", "No Pods found")
    (tmp_path / "page.png").write_bytes(await page.screenshot())
    for width in (375, 1440):
        await page.size(width, 800)
        assert await page.run("document.documentElement.scrollWidth") == width
    await page.run("document.documentElement.style.fontSize = '28px'")
    overflowing = "[...document.querySelectorAll('#story time')].filter((one) => one.scrollWidth > one.clientWidth)"
    assert await page.run(f"{overflowing}.length") == 0


async def test_nothing_is_green_while_the_list_is_stale(page: Page, federation: Endpoint, api: ApiClient) -> None:
    await add_cluster(api, "east", "eu-1")
    await place(api, "default", "web", {"east": {"state": "Applied", "wanted": 4, "status": {"readyReplicas": 4}}})
    await sign_in(page, federation.url)
    await shows(page, "#app", "No problems found", "4/4 ready", "Live")
    await page.run("document.querySelector('.row').click()")
    assert await green_texts(page)

    await report(api, age=85)

    await shows(page, "#app", "Problems are unknown", "Not current", "Nothing fails over without it", "–/4 ready")
    await shows(page, "#details", "an unknown number of 4 ready")
    assert await green_texts(page) == []


async def test_applications_show_where_their_data_is_and_what_endangers_it(
    page: Page, federation: Endpoint, api: ApiClient, tmp_path: pathlib.Path
) -> None:
    await add_namespace(api, "shop")
    await add_cluster(api, "east", "eu-1")
    ready = {"state": "Applied", "status": {"replicas": 1, "readyReplicas": 1}}
    await place(api, "shop", "db", {"east": ready}, volumes={"claims": ["data"], "homes": [{"cluster": "east"}]})
    await report(api)
    await sign_in(page, federation.url)
    await shows(page, "#problems", "would not survive the loss of its site", "federate protect shop")
    await shows(page, "#lists", "Data not protected")

    await api.patch(PLACEMENTS, "db", {"spec": {"follows": {"schedule": "nightly", "origin": "o"}}}, namespace="shop")
    facts = {"cluster": "east", "backup": {"name": "b", "time": ago(0)}, "backupTime": ago(0)}
    facts["places"] = [{"source": "Copy", "cluster": "west", "time": ago(0)}]
    schedule = {"apiVersion": "backup.hanse.io/v1beta1", "kind": "BackupSchedule", "name": "nightly", "uid": "2"}
    placed = {"template": schedule | {"namespace": "shop"}, "data": {"cluster": "east", "application": "shop/nightly"}}
    await place(api, "shop", "nightly", {"east": {"state": "Applied"}}, **placed)
    await api.create(PROTECTED_APPLICATIONS, {"metadata": {"name": "nightly", "namespace": "shop"}})

    async def set_state(state, **readings):
        parts = [{"namespace": "shop", "schedule": "nightly", "facts": facts, "readings": readings}]
        change = {"status": {"state": state, "parts": parts}}
        await api.patch(PROTECTED_APPLICATIONS, "nightly", change, namespace="shop", subresource="status")
        await report(api)

    await set_state("Protected", warnings=[{"reason": "StandbyCold", "message": "the standby has no copy"}])
    await shows(page, "#app", "data in east · can fail over", "No problems found")
    await page.run("document.querySelector('.row').click()")
    await shows(page, "#details", "continues from the copy in west, and loses the writes after", "standby has no copy")

    await set_state("AtRisk", holds=[{"reason": "NoStandby", "message": "no standby is available"}])
    await shows(page, "#details", "no standby is available", "federate status --details")
    await shows(page, "#totals", "1 with warnings")
    assert "failing" not in await text(page, "#totals")
    await page.run("states.value = 'attention'; states.dispatchEvent(new Event('input'))")
    await shows(page, "#lists", "data in east · failover at risk")

    drill = {"cluster": "west", "recovery": {"time": ago(0), "seconds": 75, "source": "Backup"}}
    measured = {"recoveryObjective": 60, "recoverySeconds": 105, "recoverySource": "the drill in west"}
    await set_state("Protected", drills=[drill], measurements=measured)
    await shows(page, "#details", "in 75 s", "the recovery time exceeds the objective of 60 s", "105 s")

    left = {"cluster": "west", "since": ago(9), "until": ago(1), "claims": ["data-old"]}
    await set_state("Protected", unmerged=[left])
    await shows(page, "#details", f"west keeps writes after {left['since']} that the application lacks in data-old")
    (tmp_path / "page.png").write_bytes(await page.screenshot())

    move = {"name": "back", "uid": "3", "type": "Move", "stage": "Copying"}
    await set_state("Recovering", operation=move, outage={"message": "it has no ready Pod", "isExpected": True})
    await shows(page, "#lists", "data in east · a move is running")

    dead = [{"name": "east-2", "since": ago(9), "claims": ["data-db-0"]}]
    await set_state("AtRisk", outage={"message": "StatefulSet db has no ready Pod"}, deadNodes=dead)
    await shows(page, "#details", "shop/nightly is down in east: StatefulSet db", "east-2 for 9 min, with data-db-0")


async def test_the_last_hour_keeps_an_outage_and_its_failover(page: Page, federation: Endpoint, api: ApiClient) -> None:
    await add_cluster(api, "east", "eu-1", outages=[{"startTime": ago(30), "endTime": ago(10)}])
    operation = {"metadata": {"name": "a", "namespace": "default"}, "spec": {"type": "Failover", "schedule": "db"}}
    await api.create(DATA_OPERATIONS, operation)
    status = {"from": "east", "to": "west", "startTime": ago(29), "completionTime": ago(28), "result": "Succeeded"}
    await api.patch(DATA_OPERATIONS, "a", {"status": status}, namespace="default", subresource="status")
    await sign_in(page, federation.url)

    await shows(page, "#story", "Failover", "Cluster east")

    assert (await text(page, "#story")).splitlines()[2::2] == [
        "Cluster east is reachable",
        "Failover of default/db from east to west: Succeeded",
        "Failover of default/db from east to west began",
        "Cluster east is unreachable",
    ]


async def test_an_ingress_is_shown_with_all_its_hosts_and_its_missing_service(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    hosts, backend = ["a.fed.example.com", "b.fed.example.com"], {"service": {"name": "gone", "port": {"number": 80}}}
    ingress = {"metadata": {"name": "web", "namespace": "default"}, "spec": {"defaultBackend": backend}}
    await api.create(named("ingresses.networking.k8s.io"), ingress)
    records = [{"name": host, "type": "A", "ttl": 5, "targets": [{"value": "192.0.2.7"}]} for host in hosts]
    await api.create(
        DNS_RECORD_SETS, {"metadata": {"name": "web.ingress"}, "spec": {"records": records}}, namespace="default"
    )
    fault = {"name": hosts[0], "cluster": "east", "published": True, "reason": "NotServing"}
    change = {"status": {"clusterProblems": [fault | {"message": "Service default/gone is not in the cluster"}]}}
    await api.patch(DNS_RECORD_SETS, "web.ingress", change, namespace="default", subresource="status")
    await report(api)
    await sign_in(page, federation.url)
    await page.until(LIVE)

    await page.run("document.getElementById('tab-names').click()")

    await shows(page, ".row", ", ".join(hosts), "Ingress default/web", "Name not served")
    await page.run("document.querySelector('.row').click()")
    await shows(page, "#details", "Ingress default/web", *hosts, "nearest clusters first", "default/gone is not in")


async def test_the_field_for_the_namespace_names_what_is_shown(
    page: Page, federation: Endpoint, api: ApiClient
) -> None:
    async def enter(namespace):
        await page.run("document.getElementById('scope').select()")
        await page.type(namespace)
        await page.press("Tab")

    await sign_in(page, federation.url)
    await shows(page, "#problems", "No problems found")
    await enter("shpo")
    await shows(page, "#problems", "Problems are unknown", "The namespace shpo does not exist.")
    await enter("Not valid")
    await page.run("document.getElementById('theme').focus()")
    assert await page.run("document.getElementById('scope').value") == "shpo"

    await page.run("document.getElementById('sign-out').click()")
    await page.type(TOKEN)
    await page.press("Enter")

    await shows(page, "#problems", "No problems found")
    assert await page.run("document.getElementById('scope').value") == ""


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
            await report(api)
            await sign_in(page, federation.url)
            await page.until(LIVE)
            await set_status(api, "east", {"phase": "Unreachable"})
            await page.until("document.querySelector('.tile[data-health=Unreachable]')")
            assert await text(page, "#spoken") == "Cluster east is Unreachable."
            isolated = {"type": "Isolated", "status": "True", "reason": "MembersLostAtOnce", "message": "cut off"}
            await set_status(api, "east", {"conditions": [isolated]})
            await page.until("document.querySelector('.tile[data-health=Isolated]')")
            waits = {"type": "DeletionsWait", "status": "True", "reason": "TooMany", "message": "40 of 100 are to go"}
            await set_status(api, "east", {"conditions": [waits]})
            await report(api)
            await shows(page, "#problems", "40 of 100 are to go")
            assert "deletions blocked" in await text(page, ".tile[data-health=Unreachable] .word")
            page.expected = ("ERR_CONNECTION", "ERR_EMPTY")  # the server stops below
            await api.delete(CLUSTERS, "west")
            await page.until("document.querySelectorAll('.tile').length === 1")
    await page.until("document.getElementById('live').textContent === 'Reconnecting'")
    await shows(page, "#notices", "The API server does not respond. This page was last updated at")
    assert await green_texts(page) == []
    with federation_apiserver(tmp_path / "restarted", port=port) as federation:
        async with ApiClient.from_kubeconfig(federation.kubeconfig) as api:
            await add_cluster(api, "north", "eu-north-1")
            await report(api)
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
    await report(api)
    await shows(page, "#problems", HOSTILE[:60])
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
        await place(api, namespace, f"{namespace}-web", {"east": {"state": "Failed", "message": "no"}})
    await add_cluster(api, "west", "eu-1", "Unreachable")
    await report(api)
    binding = {"roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": [{"kind": "User", "name": "viewer"}]}
    await api.create(
        named("rolebindings.rbac.authorization.k8s.io"), {"metadata": {"name": "a"}, **binding}, namespace="shop"
    )
    async with background(DefaultRoles(api).run()), ApiClient(replace(api.config, token=VIEWER)) as viewer:
        await until(lambda: may_list(viewer, PROBLEMS, "shop"), "the role has its rules")
        await until(lambda: may_list(viewer, CHECKS, ""), "everyone may read the check")
    await sign_in(page, federation.url, VIEWER)
    await shows(page, "#notices", "You may not read clusters, placements", "Enter a namespace")
    await shows(page, "#problems", "Problems are unknown")
    assert await page.run("document.querySelectorAll('.row').length") == 0
    await page.run("document.getElementById('scope').focus()")
    await page.type("shop")
    await page.press("Enter")
    await shows(page, ".row", "shop-web")
    await shows(page, "#problems", "cannot apply objects in east: Deployment shop/shop-web: no.")
    shown = await text(page, "#app")
    assert [word for word in ("billing", "west", "No clusters yet") if word in shown] == []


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
    await report(api)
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
    await report(api)
    await shows(page, "#problems", "Deployment default/web: Halted: <img")
    assert await page.run("window.ran ?? 0") == 0
