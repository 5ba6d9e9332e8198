"""The issuers and audiences of ServiceAccount tokens. Pure."""

from dataclasses import replace

from inventory.model import ClusterSpec

JWKS_PATH = "/openid/v1/jwks"


def accepted_issuers(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the issuer of new tokens, followed by those whose tokens stay valid."""
    earlier = spec.settings.service_accounts.accepted_issuers or ()
    return tuple(dict.fromkeys((spec.service_account_issuer, spec.default_issuer, *earlier)))


def issuers_to_remember(recorded: ClusterSpec, wanted: ClusterSpec) -> tuple[str, ...]:
    """Return the issuers that must stay accepted after a change, although the new inventory does not name them."""
    current = (wanted.service_account_issuer, wanted.default_issuer)
    return tuple(issuer for issuer in accepted_issuers(recorded) if issuer not in current)


def with_earlier_issuers(spec: ClusterSpec, issuers: tuple[str, ...]) -> ClusterSpec:
    """Return the spec with these issuers accepted, unless its inventory lists the accepted ones."""
    accounts = spec.settings.service_accounts
    if not issuers or accounts.accepted_issuers is not None:
        return spec
    settings = replace(spec.settings, service_accounts=replace(accounts, accepted_issuers=issuers))
    return replace(spec, settings=settings)


def service_account_flags(spec: ClusterSpec) -> dict[str, str]:
    """Return the flags in addition to the unit's first --service-account-issuer, which is a repeatable flag."""
    settings, (issuer, *others) = spec.settings.service_accounts, accepted_issuers(spec)
    # Each issuer is also an audience, because existing tokens name the issuer of their time.
    audiences = dict.fromkeys((*settings.audiences, issuer, *others))
    is_external = issuer != spec.default_issuer
    flags = {
        "service-account-issuer": ",".join(others),
        "api-audiences": ",".join(audiences) if len(audiences) > 1 else "",
        "service-account-jwks-uri": settings.jwks_uri or (issuer.rstrip("/") + JWKS_PATH if is_external else ""),
    }
    return {name: value for name, value in flags.items() if value}
