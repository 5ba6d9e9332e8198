"""Which RBAC rules show that a workload is a controller."""

import pytest

from federation.placement.roles.extensions import is_controller_role


def rule(group, *verbs, resource="widgets"):
    return {"apiGroups": [group], "resources": [resource], "verbs": list(verbs)}


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ([rule("shop.test", "*")], True),
        ([rule("shop.test", "watch"), rule("shop.test", "patch")], True),
        ([rule("networking.k8s.io", "update", resource="ingresses/status")], True),
        ([rule("shop.test", "get", "list", "watch")], False),
        ([rule("shop.test", "watch"), rule("other.test", "update")], False),
        ([rule("apps", "*")], False),
        ([rule("*", "*")], False),
        (None, False),
    ],
)
def test_controller_watches_and_writes_a_custom_group_or_ingresses(rules, expected):
    assert is_controller_role({"rules": rules}, {"shop.test", "other.test"}) is expected
