"""Reading Ingress Secrets with a node's ingress identity, which may access only referenced Secrets."""

import asyncio
import base64
import pathlib
from typing import Any

import pytest

from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.ingress import secrets
from cluster.ingress.secrets import ReferencedSecrets
from cluster.machinery.objects import Key
from tests.integration.conftest import TOKEN, serving
from tests.waiting import TIMEOUT

INGRESS_TOKEN = "token-of-the-ingress"


@pytest.mark.parametrize("followed", [40, 0], ids=["watched", "polled"])
async def test_secret_is_cached_while_an_ingress_references_it(
    store_url: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, followed: int
) -> None:
    for name, value in {"MAX_WATCHES": followed, "POLL_INTERVAL": 0.1, "RETRY_DELAY": 0.1, "WATCH_TIMEOUT": 2}.items():
        monkeypatch.setattr(secrets, name, value)
    shop = f"shop-{followed}"  # they share a store
    tokens = tmp_path / "tokens.csv"
    tokens.write_text(f'{TOKEN},admin,1,"system:masters"\n{INGRESS_TOKEN},system:cluster-ingress,2\n')
    async with serving(store_url, tmp_path / "server", f"--token-auth-file={tokens}") as api:
        await api.namespace(shop)
        for name in ("web-tls", "database"):
            body = {"metadata": {"name": name}, "data": {"key": base64.b64encode(name.encode()).decode()}}
            assert (await api.call("POST", f"/api/v1/namespaces/{shop}/secrets", body))[0] == 201
        changed = asyncio.Event()
        config = ClientConfig(servers=(api.url,), ca_file=pathlib.Path(api.server.serving[0]), token=INGRESS_TOKEN)
        async with ApiClient(config) as client:
            named = ReferencedSecrets(client, changed.set)
            reading = asyncio.create_task(named.run())
            named_key, other = Key(shop, "web-tls"), Key(shop, "database")

            async def wait_for_change(condition: Any) -> None:
                async with asyncio.timeout(TIMEOUT):
                    while not condition():
                        changed.clear()
                        await changed.wait()

            # Unreferenced Secrets also count as looked up.
            assert named.get(named_key) is named.get(other) is None
            assert not named.settled
            await wait_for_change(lambda: named.settled)
            assert named.get(named_key) is named.get(other) is None

            backend = {"service": {"name": "web", "port": {"number": 80}}}
            tls = [{"hosts": ["shop.example"], "secretName": "web-tls"}]
            spec = {"ingressClassName": "hanse", "tls": tls, "defaultBackend": backend}
            ingresses = f"/apis/networking.k8s.io/v1/namespaces/{shop}/ingresses"
            assert (await api.call("POST", ingresses, {"metadata": {"name": "web"}, "spec": spec}))[0] == 201
            await wait_for_change(lambda: named.get(named_key) is not None)
            assert named.get(other) is None

            if followed:
                monkeypatch.setattr(secrets, "POLL_INTERVAL", 3600.0)
            renewed = {"data": {"key": base64.b64encode(b"renewed").decode()}}
            merge = "application/merge-patch+json"
            assert (await api.call("PATCH", f"/api/v1/namespaces/{shop}/secrets/web-tls", renewed, merge))[0] == 200
            await wait_for_change(lambda: (named.get(named_key) or {}).get("data") == renewed["data"])

            assert (await api.call("DELETE", f"{ingresses}/web"))[0] == 200
            await wait_for_change(lambda: named.get(named_key) is None)
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
