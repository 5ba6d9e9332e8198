"""Standard patches, Kubernetes strategic merge patches, and malicious patches."""

import json
import pathlib
from typing import Any

import pytest

from tests.integration.badinput.conftest import ServerUnderTest, check_rejection
from tests.integration.badinput.raw_http import Connection, Response, expand
from tests.scenario_files import read_yaml

CASES = read_yaml(pathlib.Path(__file__).with_name("patches.yaml"))
MAPS = "/api/v1/namespaces/default/configmaps"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
STRICT = "dryRun=All&fieldValidation=Strict"


def filled(value: Any) -> Any:
    """Expand `{abc*3}` in strings and keys."""
    return json.loads(expand(json.dumps(value)).decode())


def verdict(case: dict[str, Any], response: Response, actual: Any) -> str:
    """Describe a mismatch, or return an empty string if the response is as expected."""
    check_rejection(response, case["name"], within=5)
    want = case["want"]
    codes = [want] if isinstance(want, int) else want if isinstance(want, list) and isinstance(want[0], int) else []
    if codes:
        return (
            ""
            if response.status in codes
            else f"{case['name']}: {response.status}, not {want}: {response.body[:300]!r}"
        )
    if response.status != 200:
        return f"{case['name']}: {response.status} {response.body[:300]!r}"
    return "" if actual(json.loads(response.body)) == want else f"{case['name']}: {response.body[:500]!r}"


def test_json_patches_follow_the_rfc(under_test: ServerUnderTest) -> None:
    with under_test.stays_healthy(stored=True), Connection(under_test.plane) as talk:
        wrong = []
        for number, case in enumerate(CASES["json_patches"]):
            start = {"metadata": {"name": f"jp-{number}"}, "data": filled(case["start"])}
            assert talk.ask("POST", MAPS, start).status == 201
            patch = filled(case["patch"]) * case.get("repeat", 1)
            response = talk.ask("PATCH", f"{MAPS}/jp-{number}?{STRICT}", patch, "application/json-patch+json")
            wrong.append(verdict(case, response, lambda obj: obj.get("data")))

    assert [fault for fault in wrong if fault] == []


def test_strategic_merge_patches_match_upstream(under_test: ServerUnderTest) -> None:
    container = {"image": "x"}
    pod = {
        "metadata": {"labels": {"a": "b"}},
        "spec": {"containers": [{**container, "name": n} for n in ("one", "two")]},
    }
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": pod}
    with under_test.stays_healthy(stored=True), Connection(under_test.plane) as talk:
        assert talk.ask("POST", DEPLOYMENTS, {"metadata": {"name": "sp"}, "spec": spec}).status == 201
        wrong = []
        for case in CASES["strategic"]:
            media = "application/strategic-merge-patch+json"
            response = talk.ask("PATCH", f"{DEPLOYMENTS}/sp?{STRICT}", case["patch"], media)
            names = lambda obj: [c["name"] for c in obj["spec"]["template"]["spec"]["containers"]]  # noqa: E731
            wrong.append(verdict(case, response, names))

    assert [fault for fault in wrong if fault] == []


@pytest.mark.parametrize(
    ("media", "patch", "fault"),
    [
        ("merge-patch+json", b'{"data":{"a":"1","a":"2"}}', 'duplicate field "data.a"'),
        (
            "strategic-merge-patch+json",
            b'{"data":{"a":"1","a":"2"},"bogus":1}',
            'duplicate field "data.a", unknown field "bogus"',
        ),
        (
            "json-patch+json",
            b'[{"op":"add","path":"/data/z","path":"/data/b","value":"1"}]',
            'json patch duplicate field "[0].path"',
        ),
    ],
)
def test_duplicate_fields_in_patch_are_reported(
    under_test: ServerUnderTest, media: str, patch: bytes, fault: str
) -> None:
    with under_test.stays_healthy(stored=True), Connection(under_test.plane) as talk:
        assert talk.ask("POST", MAPS, {"metadata": {"name": "repeated"}, "data": {"a": "0"}}).status in (201, 409)
        strict = talk.ask("PATCH", f"{MAPS}/repeated?{STRICT}", patch, f"application/{media}")
        warned = talk.ask("PATCH", f"{MAPS}/repeated?dryRun=All", patch, f"application/{media}")

    assert strict.status == 422
    assert f"strict decoding error: {fault}" in json.loads(strict.body)["message"]
    assert warned.status == 200
    assert fault.split(",")[0].replace('"', '\\"') in warned.headers["warning"]


def test_conflicting_applies_fail_until_forced(under_test: ServerUnderTest) -> None:
    def applied(manager: str, **data: str) -> dict[str, Any]:
        return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shared"}, "data": data}

    media = "application/apply-patch+yaml"
    with under_test.stays_healthy(stored=True), Connection(under_test.plane) as talk:
        for manager, data in (("one", {"a": "1", "b": "1"}), ("two", {"b": "1", "c": "1"})):
            response = talk.ask("PATCH", f"{MAPS}/shared?fieldManager={manager}", applied(manager, **data), media)
            assert response.status in (200, 201)
        before = under_test.revision()
        rejected = talk.ask("PATCH", f"{MAPS}/shared?fieldManager=three", applied("three", a="2", b="2", c="2"), media)
        assert under_test.changed_since(before) == []
        forced = talk.ask(
            "PATCH", f"{MAPS}/shared?fieldManager=three&force=true", applied("three", a="2", b="2"), media
        )

    causes = json.loads(rejected.body)["details"]["causes"]
    assert rejected.status == 409
    assert [(cause["reason"], cause["field"]) for cause in causes] == [
        ("FieldManagerConflict", field) for field in (".data.a", ".data.b", ".data.b", ".data.c")
    ]
    assert json.loads(forced.body)["data"] == {"a": "2", "b": "2", "c": "1"}
