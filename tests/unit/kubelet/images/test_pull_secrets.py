"""Matching pull secret credentials to images, as Docker and the upstream kubelet do."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.images.manager import ImageError, ImagePuller
from cluster.kubelet.images.pull_secrets import PullSecretError, credentials_for
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.kubelet.runtime.interface import RegistryCredentials
from tests.fakes.fake_runtime import FakeRuntime


def secret(auths: Any, key: str = ".dockerconfigjson") -> dict[str, Any]:
    held = {"auths": auths} if key == ".dockerconfigjson" else auths
    return {"metadata": {"name": "login"}, "data": {key: base64.b64encode(json.dumps(held).encode()).decode()}}


def users(image: str, *secrets: dict[str, Any]) -> list[str]:
    return [credential.username for credential in credentials_for(image, secrets)]


ECR = "123456789012.dkr.ecr.eu-west-1.amazonaws.com"


@pytest.mark.parametrize(
    ("server", "image", "fits"),
    [
        ("*.dkr.ecr.eu-west-1.amazonaws.com", f"{ECR}/shop:1", True),
        ("*.dkr.ecr.*.amazonaws.com", f"{ECR}/shop:1", True),
        ("*.amazonaws.com", f"{ECR}/shop:1", False),  # a wildcard matches one label
        ("r.example.com", "r.example.com/shop", True),
        ("https://r.example.com/v2/", "r.example.com/shop", True),
        ("http://r.example.com/v1", "r.example.com/shop", True),
        ("r.example.com:5000", "r.example.com:5000/shop", True),
        ("r.example.com", "r.example.com:5000/shop", False),
        ("*.example.com:5000", "r.example.com:5000/shop", True),
        ("r.example.com/team", "r.example.com/team/shop", True),
        ("r.example.com/team", "r.example.com/other/shop", False),
        ("https://index.docker.io/v1/", "busybox", True),
        ("https://index.docker.io/v1/", "docker.io/me/shop:1", True),
        ("docker.io", "me/shop", True),
        ("docker.io/library", "busybox", True),
        ("https://index.docker.io/v1/", "r.example.com/shop", False),
        ("[::1]:5000", "[::1]:5000/shop", True),
    ],
)
def test_credentials_match_as_upstream(server: str, image: str, fits: bool) -> None:
    for key in (".dockerconfigjson", ".dockercfg"):
        assert users(image, secret({server: {"username": "me", "password": "x"}}, key)) == (["me"] if fits else [])


def test_most_specific_credentials_are_tried_first() -> None:
    general, special = {"r.io": {"username": "all"}}, {"r.io/team": {"username": "team"}}
    assert users("r.io/team/web", secret(general), secret(special)) == ["team", "all"]
    assert users("r.io/other/web", secret({**general, **special})) == ["all"]


@pytest.mark.parametrize("pair", ["u:p", "us:p", "use:p", "user:pass:word"])
def test_auth_may_lack_its_padding(pair: str) -> None:
    padded = base64.b64encode(pair.encode()).decode()
    for text in (padded, padded.rstrip("="), f"{padded}\n"):
        (login,) = credentials_for("r.io/x", [secret({"r.io": {"auth": text}})])
        assert f"{login.username}:{login.password}" == pair


def test_entry_without_credentials_is_skipped() -> None:
    assert users("r.io/x", secret({"r.io": None, "*.io": {"username": "me"}})) == ["me"]


@pytest.mark.parametrize("entry", [{"auth": "a"}, {"auth": "dXNlcg"}, {"auth": "§§"}, "text", 3])
async def test_invalid_pull_secret_is_reported_as_waiting_reason(entry: Any, tmp_path: Path) -> None:
    bad = secret({"r.io": entry})
    with pytest.raises(PullSecretError, match=r"pull secret login: .*r\.io"):
        credentials_for("r.io/x", [bad])
    events: list[tuple[str, str, str]] = []
    puller = ImagePuller(FakeRuntime(), KubeletSettings(node_name="node", root_dir=str(tmp_path)))
    with pytest.raises(ImageError, match="pull secret login") as fault:
        await puller.ensure({"image": "r.io/x"}, "pod", [bad], lambda *event: events.append(event))
    assert fault.value.reason == "ErrImagePull"
    assert any("pull secret login" in message for _, _, message in events)


async def test_server_address_is_omitted_from_pull_credentials(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    requested: list[Any] = []

    async def call(self: CriRuntime, method: str, request: Any, answer: Any, *_: Any) -> Any:
        requested.append(request)
        return answer()

    monkeypatch.setattr(CriRuntime, "_call", call)
    runtime = CriRuntime.__new__(CriRuntime)
    await runtime.pull_image("r.io/x", RegistryCredentials("me", "secret", "r.io"))
    assert (requested[0].auth.username, requested[0].auth.password, requested[0].auth.server_address) == (
        "me",
        "secret",
        "",
    )
