"""Clients that accept only protobuf get the same objects as clients that accept JSON."""

import struct
from typing import Any

import aiohttp

from cluster.machinery import protobuf
from cluster.machinery.decode import PROTOBUF
from tests.integration.apiserver.crd_versions import CRDS, version
from tests.integration.badinput.kinds import collection, valid_objects
from tests.integration.conftest import Api
from tests.waiting import TIMEOUT, until

METADATA = ";g=meta.k8s.io;v=v1;as=PartialObjectMetadata"
MAPS = "/api/v1/namespaces/default/configmaps"


async def call(api: Api, method: str, path: str, body: Any = None, accept: str = PROTOBUF) -> tuple[int, Any]:
    async with api.session.request(method, api.url + path, json=body, headers={"Accept": accept}) as response:
        assert response.content_type == PROTOBUF, await response.text()
        return response.status, protobuf.decode_envelope(await response.read())


def without_zeros(value: Any) -> Any:
    """Remove the zero values, which protobuf does not distinguish from absent ones in most fields."""
    if isinstance(value, dict):
        return {key: kept for key, item in value.items() if (kept := without_zeros(item))}
    return [without_zeros(item) for item in value] if isinstance(value, list) else value


async def test_every_kind_is_created_read_and_listed(api: Api) -> None:
    await api.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    for obj in valid_objects():
        if obj["apiVersion"] in ("autoscaling/v1", "events.k8s.io/v1"):  # another version has the same name
            obj = {**obj, "metadata": {**obj["metadata"], "name": "other"}}
        status, created = await call(api, "POST", collection(obj), obj)
        assert (status, created["kind"]) == (201, obj["kind"]), created
        if obj["kind"].endswith("Review"):
            continue
        for path in (f"{collection(obj)}/{created['metadata']['name']}", collection(obj)):
            before, after = None, (await api.call("GET", path))[1]
            while before != after:  # the server's own controllers may write in between
                before, decoded, after = after, (await call(api, "GET", path))[1], (await api.call("GET", path))[1]
            for owner in after.get("items", [after]) if obj["kind"] == "StatefulSet" else ():
                for claim in owner["spec"]["volumeClaimTemplates"]:
                    del claim["apiVersion"], claim["kind"]  # only the envelope has these fields
            assert without_zeros(decoded) == without_zeros(after)


async def test_statuses_and_discovery(api: Api) -> None:
    status, missing = await call(api, "GET", f"{MAPS}/missing")
    assert (status, missing["reason"], missing["details"]["name"]) == (404, "NotFound", "missing")
    await call(api, "POST", MAPS, {"metadata": {"name": "deleted"}})
    assert (await call(api, "DELETE", f"{MAPS}/deleted"))[1]["status"] == "Success"
    for path in ("/api", "/apis", "/api/v1", "/apis/apps", "/apis/apps/v1"):
        expected = {"apiVersion": "v1", **(await api.call("GET", path))[1]}
        assert without_zeros((await call(api, "GET", path))[1]) == without_zeros(expected)


async def test_watches_in_all_formats_share_a_change(api: Api) -> None:
    maps = f"{await api.namespace('watched')}/configmaps"
    await api.call("POST", maps, {"metadata": {"name": "first"}})
    url = f"{api.url}{maps}?watch=1"

    async def event(response: aiohttp.ClientResponse) -> tuple[str, str, str]:
        [length] = struct.unpack("!I", await response.content.readexactly(4))
        return described(await response.content.readexactly(length))

    def described(data: bytes) -> tuple[str, str, str]:
        decoded_event = protobuf.decode_message("meta.v1.WatchEvent", data)
        return decoded_event["type"], decoded_event["object"]["kind"], decoded_event["object"]["metadata"]["name"]

    async with (
        api.session.get(url) as as_json,
        api.session.get(url, headers={"Accept": PROTOBUF}) as full,
        api.session.get(url, headers={"Accept": PROTOBUF + METADATA}) as partial,
        api.session.ws_connect(url, headers={"Accept": PROTOBUF}) as socket,
    ):
        assert full.headers["Content-Type"] == f"{PROTOBUF};stream=watch"
        await api.call("DELETE", f"{maps}/first")
        for change in ("ADDED", "DELETED"):
            assert (await as_json.content.readline()).startswith(b'{"type":"%s"' % change.encode())
            assert await event(full) == (change, "ConfigMap", "first")
            assert await event(partial) == (change, "PartialObjectMetadata", "first")
            assert described(await socket.receive_bytes(timeout=TIMEOUT)) == (change, "ConfigMap", "first")


async def test_clients_that_also_accept_json_get_json(api: Api) -> None:
    await api.call("POST", MAPS, {"metadata": {"name": "both"}})
    assert (await api.call("GET", f"{MAPS}/both", Accept=f"{PROTOBUF},application/json"))[1]["kind"] == "ConfigMap"
    # client-go's metadata client compares list items with single objects, from which it removes the kind.
    _, listed = await api.call("GET", MAPS, Accept=f"{PROTOBUF}{METADATA}List,application/json{METADATA}List")
    assert {tuple(item) for item in listed["items"]} == {("metadata",)}


async def test_custom_resources_have_only_their_metadata_in_protobuf(api: Api) -> None:
    group = "apps.example.com"  # its first label and its kind are those of a built-in message
    spec = {
        "group": group,
        "scope": "Cluster",
        "names": {"plural": "deployments", "kind": "Deployment"},
        "versions": [version("v1", "size", storage=True)],
    }
    await api.call("POST", CRDS, {"metadata": {"name": f"deployments.{group}"}, "spec": spec})
    path = f"/apis/{group}/v1/deployments"
    obj = {"apiVersion": f"{group}/v1", "kind": "Deployment", "metadata": {"name": "a"}}

    async def is_served() -> bool:
        return (await api.call("GET", path))[0] == 200

    await until(is_served, "the CRD is established")
    status, refused = await api.call("POST", path, obj, Accept=PROTOBUF)
    assert status == 406
    assert "protobuf" not in refused["message"]
    assert (await api.call("POST", path, obj))[0] == 201
    _, listed = await call(api, "GET", path, accept=f"{PROTOBUF}{METADATA}List")
    assert [item["metadata"]["name"] for item in listed["items"]] == ["a"]
