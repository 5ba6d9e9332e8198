"""A change between a number and a boolean is a change, wherever the federation compares custom resources."""

import json

import pytest

from federation.controllers.member_sync.three_way_patch import three_way_patch
from federation.controllers.status.controller import changes
from federation.member_copies.copies import FIELD_MANAGER, first_difference
from federation.placement.rollout.revisions import patch_between
from federation.recovery.content import differs

pytestmark = pytest.mark.parametrize(("old", "new"), [(1, True), (False, 0), ([1, True], [True, 1])])


def values(value):
    return {"metadata": {"name": "v"}, "spec": {"a": value}}


def test_drift_is_detected(old, new):
    live = values(new)
    owner = {
        "manager": FIELD_MANAGER,
        "operation": "Apply",
        "fieldsV1": {"f:metadata": {".": {}}, "f:spec": {"f:a": {}}},
    }
    live["metadata"]["managedFields"] = [owner]
    assert (first_difference(values(old), live), first_difference(values(new), live)) == ("spec.a", "")


def test_patches_contain_the_change(old, new):
    expected = json.dumps({"spec": {"a": new}})
    assert json.dumps(three_way_patch(None, values(old), values(new), values(old))) == expected
    assert json.dumps(changes(values(old), values(new))) == expected
    assert patch_between(values(old), values(new))


def test_recovery_reports_the_change(old, new):
    assert differs(values(old), values(new))
