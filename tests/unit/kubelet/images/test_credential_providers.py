"""Credential provider plugins: image matching and response caching."""

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster.kubelet.configuration import SettingsError
from cluster.kubelet.images.credential_provider_config import GROUP, load_providers
from cluster.kubelet.images.credential_providers import (
    Account,
    CredentialProviders,
    PluginFailed,
    parse_response,
    run_plugin,
)
from cluster.kubelet.images.verification import CredentialSource
from cluster.machinery.objects import Object

POD: Object = {"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": {"serviceAccountName": "builder"}}
ANSWER = {
    "kind": "CredentialProviderResponse",
    "apiVersion": f"{GROUP}/v1",
    "cacheKeyType": "Registry",
    "cacheDuration": "1m0s",
    "auth": {"*.example.com": {"username": "cloud", "password": "secret"}},
}
PLUGIN = f"""#!{sys.executable}
import json, os, sys
folder = os.path.dirname(sys.argv[0])
with open(folder + "/asked", "a") as log:
    log.write(json.dumps([json.load(sys.stdin), sys.argv[1:], os.environ.get("REGION")]) + "\\n")
print(open(folder + "/answer").read())
"""


class Accounts:
    """The part of the apiserver that plugins need."""

    def __init__(self, **annotations: str) -> None:
        self.annotations = annotations

    async def get(self, _: object) -> Object:
        return {"metadata": {"name": "builder", "uid": "account", "annotations": self.annotations}}

    async def token(self, _: Object, projection: Object) -> str:
        return f"token for {projection['audience']}"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    program = tmp_path / "cloud-login"
    program.write_text(PLUGIN)
    program.chmod(0o755)
    (tmp_path / "answer").write_text(json.dumps(ANSWER))
    return tmp_path


def configured(folder: Path, **fields: Any) -> Path:
    provider = {
        "name": "cloud-login",
        "apiVersion": f"{GROUP}/v1",
        "matchImages": ["*.example.com/team"],
        "defaultCacheDuration": "12h",
        "args": ["get"],
        "env": [{"name": "REGION", "value": "north"}],
        **fields,
    }
    document = {"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [provider]}
    file = folder / "providers.yaml"
    file.write_text(json.dumps(document))
    return file


def providers(folder: Path, accounts: Any = None, **fields: Any) -> CredentialProviders:
    return CredentialProviders(load_providers(str(configured(folder, **fields)), str(folder)), accounts)


def asked(folder: Path) -> list[Any]:
    log = folder / "asked"
    return [json.loads(line) for line in log.read_text().splitlines()] if log.exists() else []


async def test_plugin_runs_once_per_registry(folder: Path) -> None:
    known = providers(folder)

    first = await known.logins(POD, "r.example.com/team/web:1")
    second = await known.logins(POD, "r.example.com/team/db@sha256:" + "0" * 64)

    assert [(login.username, login.password) for login in (*first, *second)] == [("cloud", "secret")] * 2
    request = {"kind": "CredentialProviderRequest", "apiVersion": f"{GROUP}/v1", "image": "r.example.com/team/web"}
    assert asked(folder) == [[request, ["get"], "north"]]


@pytest.mark.parametrize(
    "image", ["nginx", "r.example.com/others/web", "example.com/team/web", "r.example.com:5000/team"]
)
async def test_plugin_does_not_run_for_unmatched_images(folder: Path, image: str) -> None:
    assert await providers(folder).logins(POD, image) == []
    assert asked(folder) == []


@pytest.mark.parametrize("change", [{"cacheDuration": "0s"}, {"cacheKeyType": "Image"}])
async def test_response_is_cached_per_its_duration_and_key_type(folder: Path, change: dict[str, str]) -> None:
    (folder / "answer").write_text(json.dumps({**ANSWER, **change}))
    known = providers(folder)

    await known.logins(POD, "r.example.com/team/web")
    await known.logins(POD, "r.example.com/team/db")

    assert len(asked(folder)) == 2


async def test_a_plugin_may_act_for_the_service_account(folder: Path) -> None:
    token = {
        "serviceAccountTokenAudience": "registry",
        "requireServiceAccount": True,
        "cacheType": "ServiceAccount",
        "requiredServiceAccountAnnotationKeys": ["example.com/role"],
    }

    rejected = await providers(folder, Accounts(), tokenAttributes=token).logins(POD, "r.example.com/team/web")
    logins = await providers(folder, Accounts(**{"example.com/role": "pull"}), tokenAttributes=token).logins(
        POD, "r.example.com/team/web"
    )

    assert rejected == []
    assert [login.source for login in logins] == [CredentialSource("ServiceAccount", "ns", "builder", "account")]
    [[request, _, _]] = asked(folder)
    assert request["serviceAccountToken"] == "token for registry"
    assert request["serviceAccountAnnotations"] == {"example.com/role": "pull"}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("not JSON: secret", "not a valid CredentialProviderResponse"),
        (
            json.dumps({**ANSWER, "apiVersion": f"{GROUP}/v1beta1"}),
            f"expected a CredentialProviderResponse of {GROUP}/v1, got",
        ),
        (json.dumps({**ANSWER, "cacheKeyType": "Host"}), "valid cacheKeyType: Host"),
        (json.dumps({**ANSWER, "auth": ["secret"]}), "not a valid CredentialProviderResponse"),
    ],
)
def test_invalid_response_is_reported_without_its_content(folder: Path, text: str, said: str) -> None:
    [provider] = load_providers(str(configured(folder)), str(folder))

    with pytest.raises(PluginFailed, match=said) as fault:
        parse_response(provider, text.encode())

    assert "secret" not in str(fault.value)


async def test_failing_plugin_is_reported_and_skipped(folder: Path) -> None:
    (folder / "cloud-login").write_text("#!/bin/sh\necho 'no role' >&2\nexit 3\n")
    [provider] = load_providers(str(configured(folder)), str(folder))

    with pytest.raises(PluginFailed, match="exit status 3: no role"):
        await run_plugin(provider, "r.example.com/team/web", Account())
    assert await providers(folder).logins(POD, "r.example.com/team/web") == []


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"name": "other"}, "other did not exist"),
        ({"name": "../cloud-login"}, "without a path or spaces"),
        ({"apiVersion": "v1"}, "apiVersion must be one of"),
        ({"matchImages": []}, "at least 1 item in matchImages"),
        ({"defaultCacheDuration": None}, "defaultCacheDuration is required"),
        ({"tokenAttributes": {"serviceAccountTokenAudience": "a"}}, "requireServiceAccount are required"),
    ],
)
def test_a_wrong_configuration_is_refused(folder: Path, fields: dict[str, Any], said: str) -> None:
    with pytest.raises(SettingsError, match=said):
        load_providers(str(configured(folder, **fields)), str(folder))
