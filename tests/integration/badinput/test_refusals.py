"""Objects that upstream's validation rejects are rejected with the same messages."""

import copy
import json
import pathlib
from typing import Any

from tests.integration.badinput.conftest import ServerUnderTest, check_rejection
from tests.integration.badinput.kinds import collection, valid_objects
from tests.integration.badinput.raw_http import Connection
from tests.scenario_files import read_yaml

TABLE = read_yaml(pathlib.Path(__file__).with_name("refusals.yaml"))
NAMES = {"CustomResourceDefinition": "valids.kept.test", "IPAddress": "192.0.2.8"}
"""Names for stored objects of the kinds that restrict their names."""


def valid(kind: str) -> dict[str, Any]:
    """Return a valid object of the kind's newest version, which is last in the table."""
    return copy.deepcopy([obj for obj in valid_objects() if obj["kind"] == kind][-1])


def changed(obj: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    at: Any = obj
    *way, last = case["at"].split(".")
    for part in way:
        at = at[int(part)] if isinstance(at, list) else at.setdefault(part, {})
    if "to" in case:
        at[last] = case["to"]
    else:
        del at[last]
    return obj


def test_invalid_objects_are_rejected_on_create(under_test: ServerUnderTest) -> None:
    wrong = []
    with under_test.stays_healthy(), Connection(under_test.plane) as talk:
        for case in TABLE["new"]:
            obj = changed(valid(case["kind"]), case)
            response = talk.ask("POST", f"{collection(obj)}?dryRun=All", obj)
            check_rejection(response, str(case))
            if response.status not in (400, 422) or case["says"] not in json.loads(response.body)["message"]:
                wrong.append(f"{case}: {response.status} {response.body[-700:].decode()}")

    assert not wrong, "\n".join(wrong)


def test_immutable_fields_are_rejected_on_update(under_test: ServerUnderTest) -> None:
    wrong = []
    with under_test.stays_healthy(stored=True), Connection(under_test.plane) as talk:
        for case in TABLE["changed"]:
            obj = valid(case["kind"])
            if case["kind"] == "CustomResourceDefinition":
                obj["spec"]["group"] = "kept.test"
            obj["metadata"]["name"] = NAMES.get(case["kind"], "kept")
            created = talk.ask("POST", collection(obj), obj)
            assert created.status in (201, 409), f"{case}: {created}"
            path = f"{collection(obj)}/{obj['metadata']['name']}"
            for _ in range(5):
                stored = json.loads(talk.ask("GET", path).body)
                response = talk.ask("PUT", path, changed(stored, case))
                if response.status != 409:
                    break  # on a conflict, a controller just wrote the status: retry
            check_rejection(response, str(case))
            if response.status not in (400, 403, 422) or case["says"] not in json.loads(response.body)["message"]:
                wrong.append(f"{case}: {response.status} {response.body[-700:].decode()}")

    assert not wrong, "\n".join(wrong)
