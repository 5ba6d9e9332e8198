"""The caches of a running API server count what they hold, follow changes, and keep nothing of large requests."""

import asyncio
import contextlib
import gc
import tracemalloc
import weakref
from pathlib import Path

import pytest

from cluster.api.resources import Resource
from cluster.apiserver.background import memory_release
from cluster.apiserver.worker_processes import policy_writes
from cluster.store import cacher
from cluster.store.etcd_client import EtcdClient
from tests.integration.apiserver.openid_issuer import issuer
from tests.integration.apiserver.raw_connection import request, wire
from tests.integration.conftest import Api, serving
from tests.unit.caches.checks import sizes_are_checked
from tests.unit.caches.workloads import NAMES, SERVER_CACHES
from tests.waiting import TIMEOUT, until

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
MAPS = "/api/v1/namespaces/default/configmaps"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


def definition(group: str, *versions: str, **properties: dict) -> dict:
    schema = {"openAPIV3Schema": {"type": "object", "properties": properties}}
    columns = [{"name": name, "type": "string", "jsonPath": f".{name}"} for name in properties]
    served = [
        {"name": name, "served": True, "storage": name == "v1", "schema": schema, "additionalPrinterColumns": columns}
        for name in ("v1", *versions)
    ]
    spec = {"group": group, "scope": "Cluster", "names": {"plural": "ships", "kind": "Ship"}, "versions": served}
    return {"metadata": {"name": f"ships.{group}"}, "spec": spec}


async def define(api: Api, crd: dict) -> str:
    """Create a CRD with one object, and return the path of its list."""
    assert (await api.call("POST", CRDS, crd))[0] == 201
    group = crd["spec"]["group"]
    await until(lambda: api.server.registry.find(group, "v1", "ships"), "the custom kind")
    ship = {"apiVersion": f"{group}/v1", "kind": "Ship", "metadata": {"name": "a"}}
    assert (await api.call("POST", f"/apis/{group}/v1/ships", ship))[0] == 201
    return f"/apis/{group}/v1/ships"


async def redefine(api: Api, crd: dict) -> None:
    path = f"{CRDS}/{crd['metadata']['name']}"
    assert (await api.call("PATCH", path, crd, "application/merge-patch+json"))[0] == 200


async def test_the_servers_caches_count_the_memory_that_they_hold(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory_release, "FIRST", 3600)  # a sweep empties some caches
    async with issuer(tmp_path) as provider:
        (tmp_path / "issuer.crt").write_bytes(provider.authority_pem)
        flags = f"--oidc-issuer-url={provider.url}", "--oidc-client-id=apiserver", "--oidc-groups-claim=groups"
        flags += ("--oidc-signing-algs=ES256",)
        async with serving(etcd_url, tmp_path, *flags, f"--oidc-ca-file={tmp_path}/issuer.crt") as api:
            role = {"kind": "ClusterRole", "name": "cluster-admin"}
            binding = {"metadata": {"name": "b"}, "roleRef": role, "subjects": [{"kind": "Group", "name": NAMES[0]}]}
            assert (await api.call("POST", f"{RBAC}/clusterrolebindings", binding))[0] == 201
            tokens = {name: provider.token(sub=name, groups=NAMES) for name in NAMES}

            async def use(name: str, suffix: str) -> None:
                headers = {"Authorization": f"Bearer {tokens[name]}", "User-Agent": name * 20}
                selector = ",".join(f"{name}{suffix}{number}!=a" for number in range(len(name)))
                for _ in range(3):
                    assert (await api.call("GET", f"{MAPS}?labelSelector={selector}", **headers))[0] == 200
                path, obj = f"{MAPS}?timeout={len(name)}{len(suffix)}s", {"metadata": {"name": name + suffix}}
                assert (await api.call("POST", path, obj, **headers))[0] == 201
                assert (await api.call("GET", MAPS, Accept=TABLE, **headers))[0] == 200
                api.server.registry.others(Resource(name, "v1", name, "Kind", True))

            await use(NAMES[0], "-first")
            with sizes_are_checked(SERVER_CACHES):
                for name in NAMES:
                    await use(name, "")


async def test_refused_requests_leave_nothing_of_their_size_behind(etcd_url: str, tmp_path: Path) -> None:
    (tmp_path / "users.csv").write_text("powerless,user,2\nintegration-token,admin,1,system:masters\n")

    async def send(client, number: int) -> None:
        long = f"{number}{'x' * 100_000}"
        for path, header, token, status in [
            (f"/api/v1/namespaces/default/pods/{long}", "A: b", "powerless", 403),
            (f"/api/v1/namespaces/{long}/pods", "A: b", "powerless", 403),
            (f"/api/v1/pods?labelSelector={long}", "A: b", "powerless", 403),
            (f"/apis/{long}/v1/{long}", "A: b", "unknown", 401),
            (f"/{long}", f"Content-Type: text/{long}", "unknown", 401),
        ]:
            client.writer.write(request(path, header, token=token))
            assert (await client.answer()).status == status

    async with (
        serving(etcd_url, tmp_path, f"--token-auth-file={tmp_path}/users.csv") as api,
        wire(api.server) as client,
    ):
        await send(client, 0)
        tracemalloc.start()
        try:
            for number in range(1, 41):
                await send(client, number)
            gc.collect()
            kept = tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
    assert kept < 2_000_000  # of 28 MB that were sent


async def test_requests_for_unknown_resources_share_one_series(api: Api) -> None:
    for name in NAMES:
        assert (await api.call("GET", f"/apis/{name}/v1/{name}", Authorization="Bearer unknown"))[0] == 401
        assert (await api.call("GET", f"{MAPS}/a/{name}"))[0] == 404
    page = (await api.call("GET", "/metrics"))[1]
    assert NAMES[0][:-1] not in page
    assert 'verb="LIST",group="",version="",resource="",subresource="",scope="",code="401"} 6' in page
    assert 'resource="configmaps",subresource="",scope="resource",code="404"} 6' in page
    assert 'hanse_cache_bytes{cache="request_metrics"}' in page


async def test_cached_lists_tables_and_routes_follow_a_changed_crd(api: Api) -> None:
    group, registry = "changed.example.com", api.server.registry
    ships = await define(api, definition(group, flag={"type": "string"}))

    async def observe() -> list:
        flags = [(await api.call("GET", f"{ships}/a"))[1].get("flag")]
        flags += [(await api.call("GET", ships))[1]["items"][0].get("flag") for _ in range(3)]
        flags.append((await api.call("GET", ships, Accept=TABLE))[1]["rows"][0]["cells"][1])
        ship = {"apiVersion": f"{group}/v1", "kind": "Ship", "metadata": {"name": "b"}}
        flags.append((await api.call("POST", f"{ships}?dryRun=All", ship))[1].get("flag"))
        return [*flags, len(registry.others(registry.find(group, "v1", "ships").resource))]

    assert await observe() == await observe() == [None] * 6 + [0]
    await redefine(api, definition(group, "v2", flag={"type": "string", "default": "red"}))
    assert await observe() == ["red"] * 6 + [1]


async def test_a_deleted_crd_leaves_no_history_and_no_series(api: Api) -> None:
    group = "deleted.example.com"
    ships = await define(api, definition(group))
    assert (await api.call("GET", ships))[0] == 200
    cache = weakref.ref(api.server.registry.find(group, "v1", "ships").cache)
    assert (await api.call("DELETE", f"{CRDS}/ships.{group}"))[0] == 200
    await until(lambda: api.server.registry.find(group, "v1", "ships") is None, "the end of the custom kind")
    api.server.in_flight.metrics.sweep()
    assert f'group="{group}"' not in (await api.call("GET", "/metrics"))[1]
    assert (await api.call("POST", f"{MAPS}?dryRun=All", {"metadata": {"name": "a"}}))[0] == 201
    gc.collect()
    assert cache() is None
    assert len((await api.call("GET", await define(api, definition(group))))[1]["items"]) == 1


async def test_a_policy_applies_to_the_next_request_although_the_watch_is_slow(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    watch, delay = EtcdClient.watch, 0.0

    async def slow_watch(*arguments):
        async with contextlib.aclosing(watch(*arguments)) as responses:
            async for response in responses:
                await asyncio.sleep(delay)
                yield response

    monkeypatch.setattr(EtcdClient, "watch", slow_watch)
    monkeypatch.setattr(policy_writes, "WAIT_SECONDS", TIMEOUT)
    monkeypatch.setattr(cacher, "_PROGRESS_AFTER", TIMEOUT)  # answers to progress requests would be delayed too
    role, as_user = {"kind": "ClusterRole", "name": "cluster-admin"}, {"Impersonate-User": "late"}
    binding = {"metadata": {"name": "late"}, "roleRef": role, "subjects": [{"kind": "User", "name": "late"}]}
    async with serving(etcd_url, tmp_path) as api:
        delay = 0.2
        assert (await api.call("POST", f"{RBAC}/clusterrolebindings", binding))[0] == 201
        assert (await api.call("GET", f"{MAPS}?resourceVersion=0", **as_user))[0] == 200
        assert (await api.call("DELETE", f"{RBAC}/clusterrolebindings/late"))[0] == 200
        assert (await api.call("GET", f"{MAPS}?resourceVersion=0", **as_user))[0] == 403
