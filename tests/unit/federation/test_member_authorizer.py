"""An agent's permissions depend only on stored objects, never on what the agent claims."""

from typing import Any

import pytest

from cluster.api.resources import SECRETS, Resource
from cluster.apiserver.requests import Attributes, Decision, UserInfo
from cluster.machinery.objects import Object
from federation.api.resources import CLUSTERS, PLACEMENTS, placement_name
from federation.apiserver.member_authorizer import MemberAuthorizer
from federation.membership import agents

EAST = UserInfo(agents.user_of("east"), (agents.GROUP, agents.uid_group("uid-east"), "system:authenticated"))
BOOTSTRAPPER = UserInfo("system:bootstrap:abcdef", (agents.BOOTSTRAPPERS, "system:bootstrappers"))


class Stored:
    """A stand-in for the watch cache."""

    def __init__(self) -> None:
        self.objects: dict[tuple[str, str, str], Object] = {}

    def put(self, resource: Resource, namespace: str, name: str, uid: str = "", **spec: Any) -> None:
        self.objects[resource.qualified, namespace, name] = {"metadata": {"name": name, "uid": uid}, "spec": spec}

    def get(self, resource: Resource, namespace: str, name: str) -> Object | None:
        return self.objects.get((resource.qualified, namespace, name))

    def list(self, resource: Resource, namespace: str = "") -> list[Object]:
        return []

    def version(self, resource: Resource) -> int:
        return 0

    async def get_current(self, resource: Resource, namespace: str, name: str) -> Object | None:
        return self.get(resource, namespace, name)


def stored() -> Stored:
    found = Stored()
    found.put(CLUSTERS, "", "east", "uid-east", syncMode="Pull")
    for name, uid in (("mine", "s-1"), ("theirs", "s-2"), ("remade", "s-new")):
        found.put(SECRETS, "shop", name, uid)
    for name, uid, cluster in (("mine", "s-1", "east"), ("theirs", "s-2", "west"), ("remade", "s-old", "east")):
        template = {"kind": "Secret", "name": name, "uid": uid}
        location = placement_name("", "Secret", name)
        found.put(PLACEMENTS, "shop", location, template=template, clusters=[{"name": cluster}])
    return found


async def decided(verb: str, path: str, *, user: UserInfo = EAST, **more: str) -> Decision:
    """`path`: resource[/subresource][.group]"""
    resource, _, group = path.partition(".")
    plural, _, subresource = resource.partition("/")
    requested = Attributes(user, verb, group, "v1", plural, subresource, **more)
    return await MemberAuthorizer(stored()).authorize(requested)


@pytest.mark.parametrize("verb", ["get", "list", "watch"])
async def test_secret_is_readable_only_where_placed_and_only_with_the_placed_uid(verb: str) -> None:
    async def shown(name: str) -> bool:
        if verb == "get":
            return (await decided(verb, "secrets", namespace="shop", name=name)).allowed
        return (await decided(verb, "secrets", namespace="shop", field_selector=f"metadata.name={name}")).allowed

    assert await shown("mine")
    assert not await shown("theirs")
    assert not await shown("remade")
    assert not await shown("unplaced")


async def test_secrets_cannot_be_listed_in_bulk() -> None:
    for selector in ("", "metadata.name!=mine", "type=Opaque", "(("):
        for namespace in ("", "shop"):
            assert (await decided("list", "secrets", namespace=namespace, field_selector=selector)).denied, selector
    assert (await decided("list", "secrets", field_selector="metadata.name=mine")).denied


async def test_certificate_grants_nothing_without_its_cluster() -> None:
    for groups in (
        (agents.GROUP,),
        (agents.GROUP, agents.uid_group("uid-old")),
        (agents.GROUP, agents.uid_group("uid-old"), agents.uid_group("uid-east")),
    ):
        user = UserInfo(EAST.name, groups)
        assert (await decided("list", "configmaps", user=user)).denied
    assert (await decided("list", "configmaps", user=UserInfo(agents.user_of("gone"), EAST.groups))).denied
    assert (await decided("list", "configmaps")).allowed


async def test_bootstrapping_agent_can_only_request_a_certificate() -> None:
    requests = "certificatesigningrequests.certificates.k8s.io"
    assert (await decided("create", requests, user=BOOTSTRAPPER)).allowed
    for verb, path in (
        ("list", requests),
        ("update", requests),
        ("get", "configmaps"),
        ("get", "secrets"),
        ("update", "certificatesigningrequests/approval.certificates.k8s.io"),
        ("create", "leases.coordination.k8s.io"),
    ):
        assert (await decided(verb, path, user=BOOTSTRAPPER, name="x", namespace="shop")).denied, path


async def test_other_users_are_not_handled() -> None:
    authorizer = MemberAuthorizer(stored())
    assert not authorizer.handles(UserInfo("alice", ("system:authenticated",)))
    assert all(authorizer.handles(user) for user in (EAST, BOOTSTRAPPER, UserInfo("x", (agents.RETURNING,))))


async def test_agents_cannot_be_granted_impersonation() -> None:
    for verb in ("impersonate:user-info", "impersonate-on:user-info:create"):
        assert (await decided(verb, "users.authentication.k8s.io")).denied
