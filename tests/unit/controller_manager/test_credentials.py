"""Controller tokens are renewed when one is rejected."""

import asyncio
import json
from typing import Any

import pytest
from aiohttp import web

from cluster.api.resources import CONFIG_MAPS
from cluster.api.storage import replicas
from cluster.apiserver.registry.bootstrap_objects import TABLES
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.controller_manager import credentials
from cluster.controller_manager.catalogue import CONTROLLERS
from cluster.controller_manager.credentials import AS_MANAGER, account_of, controller_credentials
from cluster.data.applications.scheduling.placing import can_add_nodes
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.replicas import read_replicated_claims
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.waiting import TIMEOUT


class Server:
    """Issues tokens, and accepts only those of its current key."""

    def __init__(self) -> None:
        self.key = "old"

    async def create(self, request: web.Request) -> web.Response:
        body: dict[str, Any] = {"metadata": {"name": "x"}}
        if request.path.endswith("/token"):
            body = {"status": {"token": self.key, "expirationTimestamp": "2126-01-01T00:00:00Z"}}
        return web.json_response(body, status=201)

    async def get(self, request: web.Request) -> web.Response:
        known = request.headers.get("Authorization") == f"Bearer {self.key}"
        return web.json_response({} if known else {"kind": "Status", "code": 401}, status=200 if known else 401)


def test_every_controller_account_has_a_role_binding() -> None:
    known = {
        subject["name"]
        for name in ("bootstrap_rbac.json", "bootstrap_own_rbac.json")
        for obj in json.loads((TABLES / name).read_text())
        for subject in obj.get("subjects") or ()
        if subject["kind"] == "ServiceAccount"
    }
    assert not {account_of(name) for name in CONTROLLERS if name not in AS_MANAGER} - known


async def test_rejected_token_is_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "REFUSED_PAUSE", 0.0)
    server, app = Server(), web.Application()
    app.router.add_post("/{path:.*}", server.create)
    app.router.add_get("/{path:.*}", server.get)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    async with ApiClient(ClientConfig(servers=(url,))) as client, controller_credentials(client, ["a"]) as logins:
        renewing = asyncio.create_task(logins.run())
        await logins.client_of("a").request("GET", "/api/v1/pods")
        server.key = "new"
        with pytest.raises(ApiError):
            await logins.client_of("a").request("GET", "/api/v1/pods")
        async with asyncio.timeout(TIMEOUT):
            while True:
                await asyncio.sleep(0.01)
                try:
                    await logins.client_of("a").request("GET", "/api/v1/pods")
                    break
                except ApiError:
                    continue
        renewing.cancel()
    await runner.cleanup()


async def test_a_maintenance_window_may_read_the_replicated_claims():
    """It reads them before each turn, so a refusal would keep every cluster from being patched."""
    api = MemoryApi()
    metadata, data = (
        {"name": replicas.NAME, "namespace": replicas.NAMESPACE},
        {"pvc-1": replicas.Record(node="n1").encode()},
    )
    await api.create(CONFIG_MAPS, {"metadata": metadata, "data": data})
    client = MemoryClient(api, user=f"system:serviceaccount:kube-system:{account_of('maintenance-window-controller')}")
    await read_replicated_claims(client)
    assert client.refused == []


async def test_the_backup_controller_may_ask_whether_the_cluster_can_grow():
    """A restore or a drill asks only if its Pods do not fit. A refusal would fail it, and hide that reason."""
    client = MemoryClient(MemoryApi(), user=f"system:serviceaccount:kube-system:{account_of('backup-controller')}")
    assert not await can_add_nodes(client)
    assert client.refused == []
