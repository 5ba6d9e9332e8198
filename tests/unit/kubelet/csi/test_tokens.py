"""Service account tokens for CSI drivers, and republishing of mounted volumes."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import orjson
import pytest

from cluster.machinery.objects import Object
from tests.csi_driver import DirectoryDriver
from tests.unit.kubelet.csi.kubelet_side import Api, claim, kubelet, pod

TOKENS = "csi.storage.k8s.io/serviceAccount.tokens"


class ApiWithTokens(Api):
    """Issues numbered tokens and serves a CSIDriver that requests them."""

    def __init__(self, **rules: Any) -> None:
        super().__init__()
        self._rules = {"attachRequired": False, "tokenRequests": [{"audience": "vault"}, {}], **rules}
        self.life = timedelta(hours=1)
        self.asked: list[Object] = []

    async def get(self, resource: Any, name: str, **how: object) -> Object:
        if resource.plural == "csidrivers":
            return {"metadata": {"name": name}, "spec": self._rules}
        return await super().get(resource, name, **how)

    async def create(self, _: Any, request: Object, **__: object) -> Object:
        self.asked.append(request["spec"])
        ends = (datetime.now(UTC) + self.life).strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"status": {"token": f"token-{len(self.asked)}", "expirationTimestamp": ends}}


def published_tokens(driver: DirectoryDriver) -> list[dict[str, str]]:
    """Return the tokens, by audience, of each publish request."""
    published = [request for request in driver.requests if type(request).__name__ == "PublishRequest"]
    contexts = [{**request.volume_context, **request.secrets} for request in published]
    return [{name: entry["token"] for name, entry in orjson.loads(context[TOKENS]).items()} for context in contexts]


async def test_mounted_volume_is_republished(directory: Path) -> None:
    api = ApiWithTokens(requiresRepublish=True)
    api.life = timedelta(0)  # every token expires immediately
    async with DirectoryDriver(directory, mounts=False).running() as driver, kubelet(directory, api, driver) as service:
        await service.volumes.claimed(pod("p1"), claim("Filesystem"))
        await service.volumes.claimed(pod("p1"), claim("Filesystem"))
        await service.volumes.claimed(pod("p1"), claim("Filesystem"), again=True)
        await service.volumes.tear_down("p1")
    assert published_tokens(driver) == [{"vault": "token-1", "": "token-2"}, {"vault": "token-3", "": "token-4"}]
    assert [spec["audiences"] for spec in api.asked[:2]] == [["vault"], []]
    assert api.asked[0]["boundObjectRef"]["uid"] == "p1"
    calls = [call for call in driver.calls if call != "Expand"]
    assert calls == ["Stage", "Publish", "Publish", "Unpublish", "Unstage"]


@pytest.mark.parametrize("in_secrets", [False, True])
async def test_tokens_are_sent_in_secrets_or_volume_context(directory: Path, *, in_secrets: bool) -> None:
    api = ApiWithTokens(serviceAccountTokenInSecrets=in_secrets)
    async with DirectoryDriver(directory, mounts=False).running() as driver, kubelet(directory, api, driver) as service:
        for again in (False, True):
            await service.volumes.claimed(pod("p1"), claim("Filesystem"), again=again)
    assert published_tokens(driver) == [{"vault": "token-1", "": "token-2"}], (
        "once: it does not ask to hear of it again"
    )
    published = next(request for request in driver.requests if type(request).__name__ == "PublishRequest")
    assert (TOKENS in published.secrets, TOKENS in published.volume_context) == (in_secrets, not in_secrets)
