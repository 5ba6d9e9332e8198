"""
Maps the claims of a verified OIDC token to a user. Pure functions.

Source: k8s.io/apiserver, plugin/pkg/authenticator/token/oidc/oidc.go.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from cluster.apiserver.authentication.oidc.configuration import ClaimMapping, IssuerSettings
from cluster.apiserver.requests import UserInfo

Claims = Mapping[str, Any]
_CREDENTIAL_ID = "authentication.kubernetes.io/credential-id"


class ClaimsRejected(Exception):
    """The token is authentic, but its claims are not acceptable. The message is logged; the client gets only 401."""


def user_of(settings: IssuerSettings, claims: Claims) -> UserInfo:
    """Validate the claims and map them to a user. Raises ClaimsRejected."""
    for rule in settings.claim_rules:
        if rule.claim:
            if rule.claim not in claims:
                raise ClaimsRejected(f'oidc: required claim "{rule.claim}" not present in ID token')
            if claims[rule.claim] != rule.value:
                raise ClaimsRejected(f'oidc: required claim "{rule.claim}" value does not match')
        elif _evaluate(rule.expression, {"claims": claims}) is not True:
            raise ClaimsRejected(f"oidc: {_failure_message(rule.message, rule.expression)}")
    extra = {key: values for key, expression in settings.extra if (values := _list(expression, claims, key))}
    if isinstance(jti := claims.get("jti"), str) and jti:
        extra[_CREDENTIAL_ID] = (f"JTI={jti}",)
    user = UserInfo(
        _username(settings.username, claims), _groups(settings.groups, claims), _uid(settings, claims), extra
    )
    for user_rule in settings.user_rules:
        if _evaluate(user_rule.expression, {"user": _user_variable(user)}) is not True:
            raise ClaimsRejected(f"oidc: {_failure_message(user_rule.message, user_rule.expression)}")
    return user


def has_groups_elsewhere(settings: IssuerSettings, claims: Claims) -> bool:
    """Return whether the token only names a source for its groups (OpenID Connect Core 1.0, section 5.6.2)."""
    names, claim = claims.get("_claim_names"), settings.groups.claim
    return isinstance(names, dict) and claim in names and claims.get(claim) is None


def _failure_message(message: str, expression: str) -> str:
    return (
        f"validation expression '{expression}' failed: {message}"
        if message
        else (f"validation expression '{expression}' failed")
    )


def _username(mapped: ClaimMapping, claims: Claims) -> str:
    if mapped.expression:
        name = _evaluate(mapped.expression, {"claims": claims})
        if not isinstance(name, str):
            raise ClaimsRejected("oidc: claimMappings.username.expression must evaluate to a string")
    else:
        name = claims.get(mapped.claim)
        if not isinstance(name, str):
            raise ClaimsRejected(f'oidc: parse username claims "{mapped.claim}": claim not present or not a string')
        if mapped.claim == "email":
            # email_verified is optional, but must be true if present.
            verified = claims.get("email_verified", True)
            if verified is not True:
                raise ClaimsRejected("oidc: email not verified")
    if not name:
        raise ClaimsRejected("oidc: the user name is empty")
    return f"{mapped.prefix}{name}"


def _groups(mapped: ClaimMapping, claims: Claims) -> tuple[str, ...]:
    if mapped.expression:
        return _list(mapped.expression, claims, "groups")
    if not mapped.claim or claims.get(mapped.claim) is None:
        return ()
    claim_value = claims[mapped.claim]
    listed = [claim_value] if isinstance(claim_value, str) else claim_value
    if not isinstance(listed, list) or not all(isinstance(group, str) for group in listed):
        raise ClaimsRejected(f'oidc: parse groups claim "{mapped.claim}": neither a string nor a list of strings')
    return tuple(f"{mapped.prefix}{group}" for group in listed)


def _uid(settings: IssuerSettings, claims: Claims) -> str:
    mapped = settings.uid
    if mapped.expression:
        uid = _evaluate(mapped.expression, {"claims": claims})
    elif mapped.claim:
        uid = claims.get(mapped.claim)
    else:
        return ""
    if not isinstance(uid, str):
        raise ClaimsRejected("oidc: the uid is not a string")
    return uid


def _list(expression: str, claims: Claims, description: str) -> tuple[str, ...]:
    """Evaluate an expression to a string or a list of strings, dropping null and empty strings."""
    value = _evaluate(expression, {"claims": claims})
    listed: Sequence[Any] = [value] if isinstance(value, str) else [] if value is None else value
    if not isinstance(listed, list) or not all(isinstance(item, str) for item in listed):
        raise ClaimsRejected(f"oidc: the expression for {description} must return a string or a list of strings")
    return tuple(item for item in listed if item)


def _evaluate(expression: str, variables: dict[str, Any]) -> Any:
    from cluster.apiserver.authentication.oidc import expressions  # imports the CEL engine only if needed

    try:
        return expressions.value(expression, variables)
    except ValueError as error:
        raise ClaimsRejected(f"oidc: expression '{expression}' resulted in error: {error}") from None


def _user_variable(user: UserInfo) -> dict[str, Any]:
    extra = {key: list(values) for key, values in user.extra.items()}
    return {"username": user.name, "uid": user.uid, "groups": list(user.groups), "extra": extra}
