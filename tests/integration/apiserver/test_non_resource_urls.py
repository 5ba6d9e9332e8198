"""Tests the non-resource URLs: discovery, OpenAPI and health."""

import asyncio
import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from tests.integration.conftest import TOKEN, serving
from tests.kubectl import KUBECTL, needs_kubectl
from tests.waiting import until_equal

if TYPE_CHECKING:
    from tests.integration.conftest import Api

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
GROUP = "pages.example.com"


def definition(*versions: str, text: str = "first") -> dict[str, Any]:
    schema = {"type": "object", "properties": {"spec": {"type": "object", "description": text}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"ships.{GROUP}"},
        "spec": {
            "group": GROUP,
            "names": {"plural": "ships", "kind": "Ship"},
            "scope": "Namespaced",
            "versions": [
                {
                    "name": version, "served": True, "storage": version == versions[0],
                    "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}},
                }
                for version in versions
            ],
        },
    }  # fmt: skip


async def described(api: "Api", version: str) -> tuple[str, str]:
    """Return the hash of a version's document and its spec description, or empty strings if it is not published."""
    _, index = await api.call("GET", "/openapi/v3")
    _, old = await api.call("GET", "/openapi/v2")
    name = f"com.example.pages.{version}.Ship"
    listed = index["paths"].get(f"apis/{GROUP}/{version}")
    new = (await api.call("GET", listed["serverRelativeURL"]))[1] if listed else {"components": {"schemas": {}}}
    if not isinstance(new, dict):
        return "", "it has just gone"
    schemas = [definitions.get(name) for definitions in (new["components"]["schemas"], old["definitions"])]
    if schemas == [None, None]:
        return "", ""
    if None in schemas or listed is None:
        return "", "one of the documents is older than the other"
    path = f"/apis/{GROUP}/{version}/namespaces/{{namespace}}/ships/{{name}}/status"
    assert path in new["paths"]
    kind = [{"group": GROUP, "kind": "Ship", "version": version}]
    assert all(schema["x-kubernetes-group-version-kind"] == kind for schema in schemas)
    reported = dict.fromkeys(schema["properties"]["spec"]["description"] for schema in schemas)
    return listed["serverRelativeURL"].partition("?hash=")[2], " or ".join(reported)


async def test_openapi_tracks_crd_creation_update_and_deletion(api: "Api") -> None:
    _, index = await api.call("GET", "/openapi/v3")
    pods = index["paths"]["api/v1"]
    path = f"{DEFINITIONS}/ships.{GROUP}"

    async def wait_for_documents(expected: dict[str, str]) -> dict[str, str]:
        digests: dict[str, str] = {}

        async def descriptions() -> dict[str, str]:
            by_version = {version: await described(api, version) for version in ("v1", "v2")}
            digests.update({version: digest for version, (digest, _) in by_version.items()})
            return {version: reported for version, (_, reported) in by_version.items()}

        await until_equal(descriptions, expected)
        return digests

    assert (await api.call("POST", DEFINITIONS, definition("v1", "v2")))[0] == 201
    first = await wait_for_documents({"v1": "first", "v2": "first"})
    assert first["v1"] != first["v2"]
    _, present = await api.call("GET", path)
    changed = {**definition("v1", text="second"), "metadata": present["metadata"]}
    assert (await api.call("PUT", path, changed))[0] == 200
    second = await wait_for_documents({"v1": "second", "v2": ""})
    assert second["v1"] != first["v1"]
    assert (await api.call("DELETE", path))[0] == 200
    await wait_for_documents({"v1": "", "v2": ""})
    assert (await api.call("GET", "/openapi/v3"))[1]["paths"]["api/v1"] == pods


async def test_document_requested_by_hash_is_immutable(api: "Api") -> None:
    _, index = await api.call("GET", "/openapi/v3")
    url = index["paths"]["apis/batch/v1"]["serverRelativeURL"]

    async with api.session.get(api.url + url) as response:
        assert response.headers["Cache-Control"] == "public, immutable"
        assert response.headers["Etag"] == f'"{url.partition("=")[2]}"'
        assert "Expires" in response.headers
    async with api.session.get(api.url + url, headers={"If-None-Match": f'"{url.partition("=")[2]}"'}) as response:
        assert response.status == 304
    async with api.session.get(f"{api.url}{url}0", allow_redirects=False) as response:
        assert (response.status, response.headers["Location"]) == (301, url)
    async with api.session.get(api.url + url.partition("?")[0]) as response:
        assert response.headers["Cache-Control"] == "no-cache, private"


async def test_openapi_v2_supports_etag_revalidation(api: "Api") -> None:
    async with api.session.get(f"{api.url}/openapi/v2") as response:
        etag = response.headers["Etag"]
    async with api.session.get(f"{api.url}/openapi/v2", headers={"If-None-Match": etag}) as response:
        assert (response.status, await response.read()) == (304, b"")


async def kubectl(api: "Api", home: Path, *arguments: str, stdin: str = "") -> str:
    process = await asyncio.create_subprocess_exec(
        str(KUBECTL),
        f"--server={api.url}",
        "--insecure-skip-tls-verify",
        f"--token={TOKEN}",
        *arguments,
        env={"HOME": str(home), "KUBECONFIG": "/dev/null"},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    return (await process.communicate(stdin.encode()))[0].decode()


@needs_kubectl
async def test_a_list_can_be_applied(api: "Api", tmp_path: Path) -> None:
    maps = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}} for name in ("la", "lb")]
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": maps})

    # OpenAPI v3 has no List, so kubectl falls back to v2, which it accepts only as protobuf.
    message = await kubectl(api, tmp_path, "apply", "-f", "-", stdin=listed)

    assert message.splitlines() == ["configmap/la created", "configmap/lb created"]


@needs_kubectl
async def test_kubectl_explain_works_with_openapi_v2(api: "Api", tmp_path: Path) -> None:
    assert (await api.call("POST", DEFINITIONS, definition("v1", text="The desired state.")))[0] == 201

    async def explain(what: str) -> str:
        return await kubectl(api, tmp_path, "explain", what, "--recursive", "--output=plaintext-openapiv2")

    for _ in range(100):
        explanation = await explain("ships.spec")
        if "The desired state." in explanation:
            break
    assert f"VERSION:  {GROUP}/v1" in explanation
    assert "   env\t<[]Object>\n      name\t<string>" in await explain("pods.spec.containers")
    assert (await api.call("DELETE", f"{DEFINITIONS}/ships.{GROUP}"))[0] == 200


@pytest.mark.parametrize(
    "path",
    [
        "/apis/nothere",
        "/livez/nothere",
        "/debug/pprof",
        "/debug/flags/v",
        "/logs",
        "/logs/",
        "/openapi",
        "/openapi/v3/nothere",
        "/swagger.json",
        "/nothere",
    ],
)
async def test_unknown_path_returns_plain_404(api: "Api", path: str) -> None:
    assert await api.call("GET", path) == (404, "404 page not found\n")


@pytest.mark.parametrize("path", ["/apis/apps/v9", "/apis/apps/v9/x", "/api/v2", "/api/v2/pods"])
async def test_unknown_path_under_a_known_group_returns_a_status(api: "Api", path: str) -> None:
    status, rejection = await api.call("GET", path)
    assert (status, rejection["message"]) == (404, "the server could not find the requested resource")


@pytest.mark.parametrize("accept", ["text/html", "application/json;as=Table"])
async def test_discovery_is_available_only_as_json_or_yaml(api: "Api", accept: str) -> None:
    for path in ("/api", "/apis", "/apis/apps", "/apis/apps/v1"):
        status, rejection = await api.call("GET", path, Accept=accept)
        assert (status, rejection["reason"]) == (406, "NotAcceptable")
        assert (await api.call("GET", path, Accept=f"{accept}, */*"))[0] == 200
    async with api.session.get(f"{api.url}/apis/apps/v1", headers={"Accept": "application/yaml"}) as response:
        assert (response.content_type, (await response.text())[:14]) == ("application/yaml", "apiVersion: v1")


async def test_health_lists_its_checks_and_honors_exclude(api: "Api") -> None:
    for endpoint in ("healthz", "livez", "readyz"):
        assert await api.call("GET", f"/{endpoint}") == (200, "ok")
        assert await api.call("GET", f"/{endpoint}/etcd") == (200, "ok")
        status, text = await api.call("GET", f"/{endpoint}?verbose&exclude=etcd&exclude=zz&exclude=aa")
        lines = text.splitlines()
        assert (status, lines[0], lines[-1]) == (200, "[+]ping ok", f"{endpoint} check passed")
        assert "[+]etcd excluded: ok" in lines
        assert lines[-2] == 'warn: some health checks cannot be excluded: no matches for "aa","zz"'


async def test_health_checks_have_upstream_names(api: "Api") -> None:
    for endpoint in ("healthz", "livez", "readyz"):
        lines = (await api.call("GET", f"/{endpoint}?verbose=1"))[1].splitlines()
        assert {"[+]poststarthook/crd-informer-synced ok", "[+]autoregister-completion ok"} <= set(lines)
    assert await api.call("GET", "/readyz/poststarthook/rbac/bootstrap-roles") == (200, "ok")


async def test_flagz_shows_the_flags_without_credentials(store_url: str, tmp_path: Path) -> None:
    flags = ("--request-timeout=90s", "--service-account-jwks-uri=https://jane:secret@127.0.0.1/keys")
    async with serving(store_url, tmp_path, *flags) as api:
        _, page = await api.call("GET", "/flagz", Accept="application/json;as=Flagz;g=config.k8s.io;v=v1beta1")
        _, text = await api.call("GET", "/flagz")
    assert (page["kind"], page["apiVersion"]) == ("Flagz", "config.k8s.io/v1beta1")
    expected = {
        "request-timeout": "90s",
        "authorization-mode": "[Node,RBAC]",
        "enable-priority-and-fairness": "true",
        "service-node-port-range": "30000-32767",
        "service-account-jwks-uri": "https://127.0.0.1/keys",
    }
    assert expected.items() <= page["flags"].items()
    assert "\nrequest-timeout=90s\n" in text


async def test_statusz_names_pages_that_exist_and_needs_permission(api: "Api") -> None:
    _, page = await api.call("GET", "/statusz", Accept="application/json;as=Statusz;g=config.k8s.io;v=v1beta1")
    assert page["emulationVersion"] == "1.36"
    assert {(await api.call("GET", path))[0] for path in page["paths"]} == {200}
    assert (await api.call("GET", "/statusz", Accept="application/json"))[0] == 406
    assert (await api.call("GET", "/statusz", **{"Impersonate-User": "jane"}))[0] == 403


async def test_status_of_a_definition_keeps_its_observed_generation(api: "Api") -> None:
    crd = definition("v1")
    crd["metadata"]["name"], crd["spec"]["group"] = "ships.observed.test", "observed.test"
    assert (await api.call("POST", DEFINITIONS, crd))[0] == 201
    path, change = f"{DEFINITIONS}/ships.observed.test/status", {"status": {"observedGeneration": 1}}
    _, patched = await api.call("PATCH", path, change, "application/merge-patch+json")
    assert patched["status"]["observedGeneration"] == 1
    assert (await api.call("DELETE", path.removesuffix("/status")))[0] == 200
