"""
OIDC configuration (trusted issuers and claim mappings) from `--authentication-config` or the `--oidc-*` flags.

Both produce the same settings. Expressions are compiled here only to validate them, so the CEL engine is imported only
if the file has expressions.
Source: k8s.io/apiserver, pkg/apis/apiserver/validation; kubernetes, pkg/kubeapiserver/options/authentication.go.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from cryptography import x509

from cluster.apiserver.flags.access_options import OidcFlags
from cluster.machinery.config_files import ConfigReader, Fields, read
from cluster.machinery.field_errors import duplicate, invalid, required, too_many
from cluster.machinery.names import dns_subdomain

API_VERSIONS = ("apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1")
ALGORITHMS = ("RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512")
"""The accepted signing algorithms. Symmetric algorithms and `none` are never accepted."""
_MAX_ISSUERS = 64
_BOTH = "claim and expression can't both be set"
_STRINGS = re.compile(r"""[rRbB]{0,2}("(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?)""")
_EMAIL = re.compile(r"\bclaims\s*\.\s*\??\s*email\b")
_VERIFIED = re.compile(r"\bclaims\s*\.\s*\??\s*email_verified\b")


@dataclass(frozen=True, slots=True)
class ClaimMapping:
    """The source of a user attribute: a claim with a prefix, or an expression. If both are empty, it is unset."""

    claim: str = ""
    prefix: str = ""
    expression: str = ""


@dataclass(frozen=True, slots=True)
class ClaimRule:
    """Requires a claim to have a value, or an expression to be true."""

    claim: str = ""
    value: str = ""
    expression: str = ""
    message: str = ""


@dataclass(frozen=True, slots=True)
class UserRule:
    expression: str
    message: str = ""


@dataclass(frozen=True, slots=True)
class IssuerSettings:
    """The settings for one issuer."""

    url: str
    audiences: tuple[str, ...]
    username: ClaimMapping
    groups: ClaimMapping = ClaimMapping()
    uid: ClaimMapping = ClaimMapping()
    extra: tuple[tuple[str, str], ...] = ()
    """(key, expression)."""
    claim_rules: tuple[ClaimRule, ...] = ()
    user_rules: tuple[UserRule, ...] = ()
    discovery_url: str = ""
    """The URL of the discovery document, if it is not under the issuer URL."""
    authority_pem: str = ""
    """The CA bundle for the issuer's server. If empty, the system CAs are used."""
    algorithms: tuple[str, ...] = ALGORITHMS


@dataclass(frozen=True, slots=True)
class AnonymousSettings:
    """Anonymous authentication: enabled for all paths, or only for `paths`."""

    enabled: bool
    paths: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class AuthenticationSettings:
    issuers: tuple[IssuerSettings, ...] = ()
    anonymous: AnonymousSettings | None = None
    """If None, --anonymous-auth applies."""


def from_flags(flags: OidcFlags, authority_pem: str, disallowed: Sequence[str] = ()) -> AuthenticationSettings:
    """Build the settings from the `--oidc-*` flags. Raises ValueError for inconsistent flags."""
    if not flags.issuer_url and not flags.client_id:
        return AuthenticationSettings()
    if not flags.issuer_url or not flags.client_id:
        raise ValueError("oidc-issuer-url and oidc-client-id must be specified together when any oidc flag is set")
    if unknown := [name for name in flags.signing_algs if name not in ALGORITHMS]:
        raise ValueError(f"oidc: unsupported signing alg: {unknown[0]!r}; supported: {', '.join(ALGORITHMS)}")
    reader = ConfigReader("--oidc-issuer-url")
    _check_url(reader, flags.issuer_url, "issuerURL", disallowed)
    reader.finish("issuer")
    prefix = flags.username_prefix
    if not prefix and flags.username_claim != "email":
        # The prefix prevents collisions with other issuers' user names; `-` disables it.
        prefix = f"{flags.issuer_url}#"
    rules = []
    for required_claim in flags.required_claims:
        name, separator, value = required_claim.partition("=")
        if not separator:
            raise ValueError(f"--oidc-required-claim {required_claim!r} must have the form key=value")
        rules.append(ClaimRule(name, value))
    return AuthenticationSettings(
        (
            IssuerSettings(
                flags.issuer_url,
                (flags.client_id,),
                ClaimMapping(flags.username_claim, "" if prefix == "-" else prefix),
                ClaimMapping(flags.groups_claim, flags.groups_prefix) if flags.groups_claim else ClaimMapping(),
                claim_rules=tuple(rules),
                authority_pem=authority_pem,
                algorithms=flags.signing_algs,
            ),
        )
    )


def load(path: str, disallowed: Sequence[str] = ()) -> AuthenticationSettings:
    """
    Read an AuthenticationConfiguration.

    Args:
        disallowed: Reserved issuer URLs: those of ServiceAccount tokens.

    Raises:
        OSError, ValueError: The file is unreadable or invalid. The message lists all errors.
    """
    document, reader = read(path, "AuthenticationConfiguration", API_VERSIONS)
    reader.known(document, "", ("kind", "apiVersion", "jwt", "anonymous"))
    listed = reader.objects(document.get("jwt"), "jwt")
    if len(listed) > _MAX_ISSUERS:
        reader.errors.append(too_many("jwt", len(listed), _MAX_ISSUERS))
    issuers = tuple(_issuer(reader, entry, at, disallowed) for at, entry in listed)
    _check_unique(reader, [issuer.url for issuer in issuers], "url")
    _check_unique(reader, [issuer.discovery_url for issuer in issuers], "discoveryURL")
    anonymous = _anonymous(reader, document["anonymous"]) if document.get("anonymous") is not None else None
    reader.finish("AuthenticationConfiguration")
    return AuthenticationSettings(issuers, anonymous)


def _anonymous(reader: ConfigReader, value: object) -> AnonymousSettings:
    fields = reader.fields(value, "anonymous")
    reader.known(fields, "anonymous", ("enabled", "conditions"))
    paths = []
    for at, condition in reader.objects(fields.get("conditions"), "anonymous.conditions"):
        reader.known(condition, at, ("path",))
        paths.append(reader.text(condition.get("path"), f"{at}.path"))
    enabled = reader.flag(fields.get("enabled"), "anonymous.enabled")
    if paths and not enabled:
        detail = "enabled should be set to true when conditions are defined"
        reader.errors.append(invalid("anonymous.conditions", paths, detail))
    return AnonymousSettings(enabled, tuple(paths))


def _issuer(reader: ConfigReader, fields: Fields, path: str, disallowed: Sequence[str]) -> IssuerSettings:
    reader.known(fields, path, ("issuer", "claimValidationRules", "claimMappings", "userValidationRules"))
    issuer = reader.fields(fields.get("issuer"), f"{path}.issuer")
    reader.known(
        issuer,
        f"{path}.issuer",
        ("url", "discoveryURL", "certificateAuthority", "audiences", "audienceMatchPolicy", "egressSelectorType"),
    )
    url = reader.text(issuer.get("url"), f"{path}.issuer.url")
    if url:
        _check_url(reader, url, f"{path}.issuer.url", disallowed)
    else:
        reader.errors.append(required(f"{path}.issuer.url"))
    discovery = reader.text(issuer.get("discoveryURL"), f"{path}.issuer.discoveryURL")
    if discovery:
        if discovery.rstrip("/") == url.rstrip("/"):
            detail = "discoveryURL must be different from URL"
            reader.errors.append(invalid(f"{path}.issuer.discoveryURL", discovery, detail))
        _check_url(reader, discovery, f"{path}.issuer.discoveryURL", ())
    authority = reader.text(issuer.get("certificateAuthority"), f"{path}.issuer.certificateAuthority")
    if authority and not _contains_certificates(authority):
        detail = "data does not contain any valid RSA or ECDSA certificates"
        reader.errors.append(invalid(f"{path}.issuer.certificateAuthority", "<omitted>", detail))
    mappings = reader.fields(fields.get("claimMappings"), f"{path}.claimMappings")
    claim_rules = _claim_rules(reader, fields.get("claimValidationRules"), f"{path}.claimValidationRules")
    settings = IssuerSettings(
        url,
        _audiences(reader, issuer, f"{path}.issuer"),
        _mapped(reader, mappings.get("username"), f"{path}.claimMappings.username", needed=True),
        _mapped(reader, mappings.get("groups"), f"{path}.claimMappings.groups"),
        _uid(reader, mappings.get("uid"), f"{path}.claimMappings.uid"),
        _extra(reader, mappings.get("extra"), f"{path}.claimMappings.extra"),
        claim_rules,
        _user_rules(reader, fields.get("userValidationRules"), f"{path}.userValidationRules"),
        discovery,
        authority,
    )
    reader.known(mappings, f"{path}.claimMappings", ("username", "groups", "uid", "extra"))
    _check_email(reader, settings, f"{path}.claimMappings")
    return settings


def _check_url(reader: ConfigReader, url: str, path: str, disallowed: Sequence[str]) -> None:
    if url in disallowed:
        listed = " ".join(sorted(disallowed))
        reader.errors.append(invalid(path, url, f"URL must not overlap with disallowed issuers: [{listed}]"))
    try:
        parts = urlsplit(url)
        host = parts.hostname
    except ValueError as error:
        reader.errors.append(invalid(path, url, str(error)))
        return
    for is_invalid, detail in (
        (parts.scheme != "https" or not host, "URL scheme must be https"),
        (parts.username is not None, "URL must not contain a username or password"),
        (bool(parts.query), "URL must not contain a query"),
        (bool(parts.fragment), "URL must not contain a fragment"),
    ):
        if is_invalid:
            reader.errors.append(invalid(path, url, detail))


def _check_unique(reader: ConfigReader, values: Sequence[str], field: str) -> None:
    for at, value in enumerate(values):
        if value and value in values[:at]:
            reader.errors.append(duplicate(f"jwt[{at}].issuer.{field}", value))


def _audiences(reader: ConfigReader, issuer: Fields, path: str) -> tuple[str, ...]:
    audiences = reader.strings(issuer.get("audiences"), f"{path}.audiences")
    policy = reader.text(issuer.get("audienceMatchPolicy"), f"{path}.audienceMatchPolicy")
    if not audiences:
        reader.errors.append(required(f"{path}.audiences", f"at least one {path}.audiences is required"))
    for at, audience in enumerate(audiences):
        if not audience:
            reader.errors.append(required(f"{path}.audiences[{at}]"))
        elif audience in audiences[:at]:
            reader.errors.append(duplicate(f"{path}.audiences[{at}]", audience))
    if len(audiences) > 1 and policy != "MatchAny":
        detail = "audienceMatchPolicy must be MatchAny for multiple audiences"
        reader.errors.append(invalid(f"{path}.audienceMatchPolicy", policy, detail))
    elif policy not in ("", "MatchAny"):
        detail = "audienceMatchPolicy must be empty or MatchAny for single audience"
        reader.errors.append(invalid(f"{path}.audienceMatchPolicy", policy, detail))
    return audiences


def _mapped(reader: ConfigReader, value: object, path: str, *, needed: bool = False) -> ClaimMapping:
    fields = reader.fields(value, path)
    reader.known(fields, path, ("claim", "prefix", "expression"))
    claim = reader.text(fields.get("claim"), f"{path}.claim")
    expression = reader.text(fields.get("expression"), f"{path}.expression")
    prefix = fields.get("prefix")
    if claim and expression:
        reader.errors.append(invalid(path, "", _BOTH))
    elif expression:
        if prefix is not None:
            reader.errors.append(invalid(f"{path}.prefix", prefix, "may not be specified when expression is set"))
        _check_expression(reader, expression, f"{path}.expression")
    elif claim:
        if prefix is None:
            detail = "prefix is required when claim is set. It can be set to an empty string to disable prefixing"
            reader.errors.append(required(f"{path}.prefix", detail))
    elif needed:
        reader.errors.append(required(path, "claim or expression is required"))
    return ClaimMapping(claim, reader.text(prefix, f"{path}.prefix"), expression)


def _uid(reader: ConfigReader, value: object, path: str) -> ClaimMapping:
    fields = reader.fields(value, path)
    reader.known(fields, path, ("claim", "expression"))
    claim = reader.text(fields.get("claim"), f"{path}.claim")
    expression = reader.text(fields.get("expression"), f"{path}.expression")
    if claim and expression:
        reader.errors.append(invalid(path, "", _BOTH))
    elif expression:
        _check_expression(reader, expression, f"{path}.expression")
    return ClaimMapping(claim, "", expression)


def _extra(reader: ConfigReader, value: object, path: str) -> tuple[tuple[str, str], ...]:
    extra: dict[str, str] = {}
    for at, fields in reader.objects(value, path):
        reader.known(fields, at, ("key", "valueExpression"))
        key = reader.text(fields.get("key"), f"{at}.key")
        expression = reader.text(fields.get("valueExpression"), f"{at}.valueExpression")
        domain, _, rest = key.partition("/")
        if not rest or dns_subdomain(domain):
            reader.errors.append(invalid(f"{at}.key", key, 'must be a domain-prefixed path (such as "acme.io/foo")'))
        if key != key.lower():
            reader.errors.append(invalid(f"{at}.key", key, "must be lowercase"))
        if f".{domain}".endswith((".kubernetes.io", ".k8s.io")):
            detail = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use"
            reader.errors.append(invalid(f"{at}.key", key, detail))
        if key in extra:
            reader.errors.append(duplicate(f"{at}.key", key))
        elif not expression:
            reader.errors.append(required(f"{at}.valueExpression"))
        else:
            _check_expression(reader, expression, f"{at}.valueExpression")
            extra[key] = expression
    return tuple(extra.items())


def _claim_rules(reader: ConfigReader, value: object, path: str) -> tuple[ClaimRule, ...]:
    rules: list[ClaimRule] = []
    for at, fields in reader.objects(value, path):
        reader.known(fields, at, ("claim", "requiredValue", "expression", "message"))
        texts = {
            name: reader.text(fields.get(name), f"{at}.{name}")
            for name in ("claim", "requiredValue", "expression", "message")
        }
        rule = ClaimRule(texts["claim"], texts["requiredValue"], texts["expression"], texts["message"])
        if rule.claim and rule.expression:
            reader.errors.append(invalid(at, rule.claim, _BOTH))
        elif not rule.claim and not rule.expression:
            reader.errors.append(required(at, "claim or expression is required"))
        elif rule.claim:
            if rule.message:
                reader.errors.append(invalid(f"{at}.message", rule.message, "may not be specified when claim is set"))
            if rule.claim in [claim_rule.claim for claim_rule in rules]:
                reader.errors.append(duplicate(f"{at}.claim", rule.claim))
        else:
            if rule.value:
                detail = "may not be specified when expression is set"
                reader.errors.append(invalid(f"{at}.requiredValue", rule.value, detail))
            if rule.expression in [claim_rule.expression for claim_rule in rules]:
                reader.errors.append(duplicate(f"{at}.expression", rule.expression))
            _check_expression(reader, rule.expression, f"{at}.expression")
        rules.append(rule)
    return tuple(rules)


def _user_rules(reader: ConfigReader, value: object, path: str) -> tuple[UserRule, ...]:
    rules: list[UserRule] = []
    for at, fields in reader.objects(value, path):
        reader.known(fields, at, ("expression", "message"))
        expression = reader.text(fields.get("expression"), f"{at}.expression")
        if not expression:
            reader.errors.append(required(f"{at}.expression"))
            continue
        if expression in [rule.expression for rule in rules]:
            reader.errors.append(duplicate(f"{at}.expression", expression))
        _check_expression(reader, expression, f"{at}.expression", "user")
        rules.append(UserRule(expression, reader.text(fields.get("message"), f"{at}.message")))
    return tuple(rules)


def _check_email(reader: ConfigReader, settings: IssuerSettings, path: str) -> None:
    """Require a check of `email_verified` if the user name expression uses `email`."""
    name = settings.username.expression
    if not name or not _EMAIL.search(_STRINGS.sub("", name)):
        return
    others = [expression for _, expression in settings.extra] + [rule.expression for rule in settings.claim_rules]
    if not any(_VERIFIED.search(_STRINGS.sub("", text)) for text in (name, *others)):
        detail = (
            "claims.email_verified must be used in claimMappings.username.expression or"
            " claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in"
            " claimMappings.username.expression"
        )
        reader.errors.append(invalid(f"{path}.username.expression", name, detail))


def _check_expression(reader: ConfigReader, expression: str, path: str, variable: str = "claims") -> None:
    from cluster.apiserver.authentication.oidc import expressions  # imports the CEL engine only if needed

    try:
        expressions.check(expression, variable)
    except ValueError as error:
        reader.errors.append(invalid(path, expression, f"compilation failed: {error}"))


def _contains_certificates(pem: str) -> bool:
    try:
        return bool(x509.load_pem_x509_certificates(pem.encode()))
    except ValueError:
        return False
