"""
User impersonation through the Impersonate-* headers. It runs after authentication and before authorization.

The verb `impersonate` allows every request as the impersonated user. A constrained mode needs two permissions instead:
`impersonate:MODE` for the identity, and `impersonate-on:MODE:VERB` for the request.
Source: kubernetes, staging/src/k8s.io/apiserver/pkg/endpoints/filters/impersonation.
"""

from dataclasses import replace

from cluster.api.validation.rules import domain_prefixed_path
from cluster.apiserver.authentication.authenticator import (
    UNAUTHENTICATED_GROUP,
    Headers,
    extra_from_headers,
    with_authenticated_group,
)
from cluster.apiserver.authentication.service_account_tokens import EXTRA_PREFIX as TOKEN_EXTRA, service_account_groups
from cluster.apiserver.authorization.authorizer import forbidden_error
from cluster.apiserver.requests import ANONYMOUS, Attributes, Authorizer, Impersonation, UserInfo
from cluster.machinery.names import dns_label, dns_subdomain
from cluster.machinery.status_errors import BadRequest, Forbidden

USER_HEADER = "Impersonate-User"
GROUP_HEADER = "Impersonate-Group"
UID_HEADER = "Impersonate-Uid"
EXTRA_PREFIX = "Impersonate-Extra-"
AUTHENTICATION_GROUP = "authentication.k8s.io"
_ASSOCIATED_NODE, _ARBITRARY_NODE = "associated-node", "arbitrary-node"
_MANY = 4
"""From this number of groups or extra values on, a constrained mode first asks for the permission for all of them."""


def requested_user(headers: Headers) -> UserInfo | None:
    """Return the identity in the Impersonate headers, if any. Raises BadRequest if it has no user name."""
    if "impersonate-" not in " ".join(headers.keys()).lower():  # a single scan, because it runs for every request
        return None
    wanted = UserInfo(
        headers.get(USER_HEADER) or "",
        tuple(headers.getall(GROUP_HEADER, [])),
        headers.get(UID_HEADER) or "",
        extra_from_headers(headers, (EXTRA_PREFIX,)),
    )
    if not wanted.name and _has_details(wanted):
        raise BadRequest("requested groups, a UID or extras without impersonating a user name")
    return wanted if wanted.name else None


async def impersonate(
    wanted: UserInfo, request: Attributes, authorizer: Authorizer, *, constrained: bool = True
) -> Impersonation:
    """Return the identity if `request.user` may make the request as `wanted`. Raises Forbidden."""
    refusals = []
    for mode in _constrained_modes(wanted, request.user) if constrained else ():
        try:
            return await _impersonate_in_mode(mode, wanted, request, authorizer)
        except Forbidden as error:
            refusals.append(error)
    identity = Attributes(request.user, "impersonate", "", "v1")
    try:
        await _require(authorizer, _name_attributes(identity, wanted.name))
    except Forbidden as error:
        raise (refusals[0] if refusals else error) from None
    for attributes in (*_uid(identity, wanted), *_groups(identity, wanted), *_extras(identity, wanted)):
        await _require(authorizer, attributes)
    return Impersonation(_with_implied_groups(wanted))


def _constrained_modes(wanted: UserInfo, requester: UserInfo) -> tuple[str, ...]:
    """Return the modes that apply, the narrowest first. Nodes and ServiceAccounts have fixed groups."""
    node = _node(wanted.name)
    if not node and _service_account(wanted.name) is None:
        return ("user-info",)
    if _has_details(wanted):
        return ()
    if not node:
        return ("serviceaccount",)
    runs_there = _service_account(requester.name) and requester.extra.get(TOKEN_EXTRA + "node-name") == (node,)
    return (_ASSOCIATED_NODE, _ARBITRARY_NODE) if runs_there else (_ARBITRARY_NODE,)


async def _impersonate_in_mode(
    mode: str, wanted: UserInfo, request: Attributes, authorizer: Authorizer
) -> Impersonation:
    requester = request.user
    if mode == _ASSOCIATED_NODE:  # the permission is the same for every Pod of the ServiceAccount, on any node
        requester = replace(requester, extra={TOKEN_EXTRA + "associated-node-keys": tuple(sorted(requester.extra))})
    await _require(authorizer, replace(request, user=requester, verb=f"impersonate-on:{mode}:{request.verb}"))
    identity = Attributes(requester, f"impersonate:{mode}", AUTHENTICATION_GROUP, "v1")
    if node := _node(wanted.name):
        await _require(authorizer, replace(identity, resource="nodes", name="*" if mode == _ASSOCIATED_NODE else node))
        return Impersonation(_with_implied_groups(replace(wanted, groups=("system:nodes",))), identity.verb)
    for attributes in (_name_attributes(identity, wanted.name), *_uid(identity, wanted)):
        await _require(authorizer, attributes)
    for group, description in (("", "empty string"), ("system:masters", "system:masters")):
        if group in wanted.groups:
            refused = replace(identity, resource="groups", name=group)
            raise forbidden_error(refused, f"impersonating the {description} group is not allowed")
    await _require_each(authorizer, _groups(identity, wanted))
    if problem := _extra_error(wanted):
        raise forbidden_error(replace(identity, resource="userextras"), problem)
    await _require_each(authorizer, _extras(identity, wanted))
    return Impersonation(_with_implied_groups(wanted), identity.verb)


def _extra_error(wanted: UserInfo) -> str:
    for key, values in wanted.extra.items():
        if errors := list(domain_prefixed_path("extra.key", key)):
            return f"impersonating an invalid key in extra is not allowed: {errors[0]}"
        if "" in values:
            return "impersonating the empty string value in extra is not allowed"
    return ""


def _name_attributes(identity: Attributes, name: str) -> Attributes:
    if account := _service_account(name):
        return replace(identity, resource="serviceaccounts", namespace=account[0], name=account[1])
    return replace(identity, resource="users", name=name)


def _uid(identity: Attributes, wanted: UserInfo) -> list[Attributes]:
    return [replace(identity, group=AUTHENTICATION_GROUP, resource="uids", name=wanted.uid)] if wanted.uid else []


def _groups(identity: Attributes, wanted: UserInfo) -> list[Attributes]:
    return [replace(identity, resource="groups", name=group) for group in wanted.groups]


def _extras(identity: Attributes, wanted: UserInfo) -> list[Attributes]:
    return [
        replace(identity, group=AUTHENTICATION_GROUP, resource="userextras", subresource=key, name=value)
        for key, values in wanted.extra.items()
        for value in values
    ]


def _has_details(wanted: UserInfo) -> bool:
    return bool(wanted.groups or wanted.uid or wanted.extra)


def _with_implied_groups(wanted: UserInfo) -> UserInfo:
    if not wanted.groups and (account := _service_account(wanted.name)):
        wanted = replace(wanted, groups=service_account_groups(account[0]))
    if wanted.name == ANONYMOUS.name and UNAUTHENTICATED_GROUP not in wanted.groups:
        return replace(wanted, groups=(*wanted.groups, UNAUTHENTICATED_GROUP))
    return with_authenticated_group(wanted)


def _service_account(name: str) -> tuple[str, str] | None:
    """Return (namespace, name) if the user is a ServiceAccount, otherwise None."""
    parts = name.split(":")
    if len(parts) != 4 or parts[:2] != ["system", "serviceaccount"] or dns_label(parts[2]) or dns_subdomain(parts[3]):
        return None
    return parts[2], parts[3]


def _node(name: str) -> str:
    """Return the node's name if the user is a node, otherwise an empty string."""
    node = name.removeprefix("system:node:")
    return node if node != name and not dns_subdomain(node) else ""


async def _require_each(authorizer: Authorizer, values: list[Attributes]) -> None:
    if len(values) >= _MANY:
        every_value = replace(values[0], name="*", subresource="*" if values[0].subresource else "")
        if (await authorizer.authorize(every_value)).allowed:
            return
    for attributes in values:
        await _require(authorizer, attributes)


async def _require(authorizer: Authorizer, attributes: Attributes) -> None:
    decision = await authorizer.authorize(attributes)
    if not decision.allowed:
        raise forbidden_error(attributes, decision.reason)
