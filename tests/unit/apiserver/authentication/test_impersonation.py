"""Impersonation with the verb `impersonate` and with the constrained modes."""

from dataclasses import replace

import pytest
from multidict import CIMultiDict

from cluster.apiserver.authentication.impersonation import impersonate, requested_user
from cluster.apiserver.authorization.authorizer import build_authorizer
from cluster.apiserver.requests import ANONYMOUS, Attributes, Impersonation, UserInfo
from cluster.machinery.status_errors import BadRequest, Forbidden
from tests.fakes.object_store import FakeObjects

AUTHENTICATED = ("system:authenticated",)
AGENT = UserInfo("system:serviceaccount:ns:agent", extra={"authentication.kubernetes.io/node-name": ("n1",)})
LIST_PODS = Attributes(AGENT, "list", "", "v1", "pods", namespace="ns")
ACCOUNT, NODE = UserInfo("system:serviceaccount:ns:sa"), UserInfo("system:node:n1")
DETAILED = UserInfo("bob", ("a",), "7", {"acme.com/team": ("x",)})
ACCOUNT_GROUPS = ("system:serviceaccounts", "system:serviceaccounts:ns", *AUTHENTICATED)
LEGACY = {"verbs": ["impersonate"], "apiGroups": ["*"], "resources": ["*"]}


def identity_rule(mode, *resources, **more):
    return {"verbs": [f"impersonate:{mode}"], "apiGroups": ["authentication.k8s.io"], "resources": resources, **more}


def request_rule(mode):
    return {"verbs": [f"impersonate-on:{mode}:list"], "apiGroups": [""], "resources": ["pods"]}


async def attempt(target, *rules, request=LIST_PODS, constrained=True):
    rbac = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "r"}}
    binding = {"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": AGENT.name}]}
    role = {**rbac, "kind": "ClusterRole", "rules": list(rules)}
    authorizer = build_authorizer(["RBAC"], FakeObjects(role, {**rbac, "kind": "ClusterRoleBinding", **binding}))
    return await impersonate(target, request, authorizer, constrained=constrained)


def test_headers():
    details = {"Impersonate-Group": "a", "Impersonate-Uid": "7", "Impersonate-Extra-Acme.com%2Fteam": "x"}
    assert requested_user(CIMultiDict({"Accept": "*/*"})) is None
    assert requested_user(CIMultiDict({"Impersonate-User": "bob", **details})) == DETAILED
    for header in details.items():
        with pytest.raises(BadRequest, match="without impersonating a user name"):
            requested_user(CIMultiDict([header]))


@pytest.mark.parametrize(
    ("wanted", "groups"),
    [
        (DETAILED, ("a", *AUTHENTICATED)),
        (UserInfo("bob", ("system:masters",)), ("system:masters", *AUTHENTICATED)),
        (ACCOUNT, ACCOUNT_GROUPS),
        (NODE, AUTHENTICATED),
        (UserInfo(ANONYMOUS.name), ANONYMOUS.groups),
    ],
)
async def test_the_verb_impersonate_allows_every_request(wanted, groups):
    assert await attempt(wanted, LEGACY) == Impersonation(replace(wanted, groups=groups))


@pytest.mark.parametrize(
    ("mode", "resources", "wanted", "groups"),
    [
        ("user-info", ["users", "groups", "uids", "userextras/acme.com/team"], DETAILED, ("a", *AUTHENTICATED)),
        ("serviceaccount", ["serviceaccounts"], ACCOUNT, ACCOUNT_GROUPS),
        ("arbitrary-node", ["nodes"], UserInfo("system:node:n2"), ("system:nodes", *AUTHENTICATED)),
        ("associated-node", ["nodes"], NODE, ("system:nodes", *AUTHENTICATED)),
    ],
)
async def test_a_mode_needs_permission_for_the_identity_and_the_request(mode, resources, wanted, groups):
    rules = identity_rule(mode, *resources), request_rule(mode)
    assert await attempt(wanted, *rules) == Impersonation(replace(wanted, groups=groups), f"impersonate:{mode}")

    with pytest.raises(Forbidden, match=f"cannot impersonate-on:{mode}:delete resource .pods"):
        await attempt(wanted, *rules, request=replace(LIST_PODS, verb="delete"))
    with pytest.raises(Forbidden, match=f"cannot impersonate-on:{mode}:list resource .secrets"):
        await attempt(wanted, *rules, request=replace(LIST_PODS, resource="secrets"))
    for missing in resources:
        with pytest.raises(Forbidden, match=f'cannot impersonate:{mode} resource "{missing}"'):
            await attempt(wanted, identity_rule(mode, *set(resources) - {missing}), request_rule(mode))
    with pytest.raises(Forbidden, match="cannot impersonate resource"):
        await attempt(wanted, *rules, constrained=False)


@pytest.mark.parametrize(
    ("mode", "wanted", "message"),
    [
        ("user-info", UserInfo("bob", ("system:masters",)), "impersonating the system:masters group is not allowed"),
        ("user-info", UserInfo("bob", ("",)), "impersonating the empty string group is not allowed"),
        ("user-info", UserInfo("bob", extra={"team": ("x",)}), "an invalid key in extra .* domain-prefixed"),
        ("user-info", UserInfo("bob", extra={"a.test/b": ("",)}), "the empty string value in extra"),
        ("user-info", ACCOUNT, "impersonate-on:serviceaccount:list"),
        ("user-info", NODE, "impersonate-on:associated-node:list"),
        ("serviceaccount", replace(ACCOUNT, groups=("a",)), 'cannot impersonate resource "serviceaccounts"'),
        ("arbitrary-node", replace(NODE, uid="1"), 'cannot impersonate resource "users"'),
        ("associated-node", UserInfo("system:node:n2"), "impersonate-on:arbitrary-node:list"),
    ],
)
async def test_what_a_mode_never_allows(mode, wanted, message):
    with pytest.raises(Forbidden, match=message):
        await attempt(wanted, identity_rule(mode, "*"), request_rule(mode))


async def test_many_groups_need_permission_for_each():
    rules = identity_rule("user-info", "*", resourceNames=["bob", *"abcd"]), request_rule("user-info")
    assert (await attempt(UserInfo("bob", tuple("abcd")), *rules)).user.name == "bob"
    with pytest.raises(Forbidden, match='"e" is forbidden'):
        await attempt(UserInfo("bob", tuple("abcde")), *rules)


async def test_refusal_names_the_group_if_the_user_may_be_impersonated():
    with pytest.raises(Forbidden, match=r'groups "a" is forbidden: .* cannot impersonate resource "groups"'):
        await attempt(UserInfo("bob", ("a",)), {**LEGACY, "resources": ["users"]})
