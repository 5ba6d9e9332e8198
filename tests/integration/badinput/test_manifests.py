"""Valid manifests are accepted. With one field mutated, they are accepted or rejected with a proper error."""

import os
import random

from tests.integration.badinput.conftest import ServerUnderTest, check_rejection
from tests.integration.badinput.kinds import collection, valid_objects
from tests.integration.badinput.mutations import mutations
from tests.integration.badinput.raw_http import Connection
from tests.seeds import SEED

EACH = int(os.environ.get("HANSE_CORPUS_SIZE", "20"))
"""Mutations per kind. `make soak` tests all of them."""


def test_valid_object_of_every_kind_is_accepted(under_test: ServerUnderTest) -> None:
    with under_test.stays_healthy(), Connection(under_test.plane) as talk:
        for obj in valid_objects():
            response = talk.ask("POST", f"{collection(obj)}?dryRun=All&fieldValidation=Strict", obj)
            assert response.status == 201, f"{obj['apiVersion']} {obj['kind']}: {response.body[:500]!r}"
    assert len({(obj["apiVersion"], obj["kind"]) for obj in valid_objects()}) >= 60


def test_mutated_objects_get_well_formed_response(under_test: ServerUnderTest) -> None:
    choice = random.Random(EACH + SEED - 1)
    with under_test.stays_healthy(), Connection(under_test.plane) as talk:
        for obj in valid_objects():
            path = f"{collection(obj)}?dryRun=All&fieldValidation=Strict"
            cases = list(mutations(obj))
            for case in choice.sample(cases, min(EACH, len(cases))):
                response = talk.ask("POST", path, case.obj)
                what = f"{obj['apiVersion']} {obj['kind']} {case.name}"
                check_rejection(response, what)
                assert response.status in (201, 400, 403, 404, 409, 413, 422), f"{what}: {response}"
                assert not (case.refused and response.status == 201), f"{what} was taken"
