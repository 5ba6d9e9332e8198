"""
Loads `--authorization-config`, which lists the authorizers in order.

Source: k8s.io/apiserver, pkg/apis/apiserver/validation (ValidateAuthorizationConfiguration).
"""

from dataclasses import dataclass
from pathlib import Path

from cluster.apiserver.authorization.webhook import DENY, NO_OPINION, AccessWebhookSettings
from cluster.durations import go_seconds
from cluster.machinery.config_files import ConfigReader, Fields, read
from cluster.machinery.field_errors import duplicate, invalid, not_supported, required, too_many
from cluster.machinery.names import dns_subdomain

API_VERSIONS = ("apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1")
TYPES = ("ABAC", "AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook")
_WEBHOOK = (
    "authorizedTTL", "cacheAuthorizedRequests", "unauthorizedTTL", "cacheUnauthorizedRequests", "timeout",
    "subjectAccessReviewVersion", "matchConditionSubjectAccessReviewVersion", "failurePolicy", "connectionInfo",
    "matchConditions",
)  # fmt: skip
_MAX_CONDITIONS = 64
_MAX_TIMEOUT = 30.0


@dataclass(frozen=True, slots=True)
class WebhookSettings:
    kubeconfig: str
    timeout: float
    """Seconds."""
    review: AccessWebhookSettings


@dataclass(frozen=True, slots=True)
class AuthorizerSettings:
    kind: str
    """One of TYPES."""
    name: str
    webhook: WebhookSettings | None = None


def load(path: str) -> tuple[AuthorizerSettings, ...]:
    """Load the file. Raises OSError, or ValueError listing all errors."""
    document, reader = read(path, "AuthorizationConfiguration", API_VERSIONS)
    reader.known(document, "", ("kind", "apiVersion", "authorizers"))
    listed = reader.objects(document.get("authorizers"), "authorizers")
    if not listed:
        reader.errors.append(required("authorizers", "at least one authorization mode must be defined"))
    settings: list[AuthorizerSettings] = []
    for at, entry in listed:
        chosen = _authorizer(reader, entry, at)
        if chosen.kind != "Webhook" and chosen.kind in [other.kind for other in settings]:
            reader.errors.append(duplicate(f"{at}.type", chosen.kind))
        if chosen.name and chosen.name in [other.name for other in settings]:
            reader.errors.append(duplicate(f"{at}.name", chosen.name))
        settings.append(chosen)
    reader.finish("AuthorizationConfiguration")
    return tuple(settings)


def _authorizer(reader: ConfigReader, fields: Fields, path: str) -> AuthorizerSettings:
    reader.known(fields, path, ("type", "name", "webhook"))
    kind = reader.text(fields.get("type"), f"{path}.type")
    name = reader.text(fields.get("name"), f"{path}.name")
    if not kind:
        reader.errors.append(required(f"{path}.type"))
    elif kind not in TYPES:
        reader.errors.append(not_supported(f"{path}.type", kind, TYPES))
    if not name:
        reader.errors.append(required(f"{path}.name"))
    elif problems := dns_subdomain(name):
        reader.errors.append(invalid(f"{path}.name", name, f"authorizer name is invalid: {', '.join(problems)}"))
    if kind != "Webhook":
        if fields.get("webhook") is not None:
            reader.errors.append(invalid(f"{path}.webhook", "non-null", "may only be specified when type=Webhook"))
        return AuthorizerSettings(kind, name)
    if fields.get("webhook") is None:
        reader.errors.append(required(f"{path}.webhook", "required when type=Webhook"))
        return AuthorizerSettings(kind, name)
    webhook = reader.fields(fields["webhook"], f"{path}.webhook")
    return AuthorizerSettings(kind, name, _webhook(reader, webhook, f"{path}.webhook"))


def _webhook(reader: ConfigReader, fields: Fields, path: str) -> WebhookSettings:
    reader.known(fields, path, _WEBHOOK)
    timeout = _seconds(reader, fields, path, "timeout", 0.0)
    if timeout > _MAX_TIMEOUT:
        reader.errors.append(invalid(f"{path}.timeout", str(fields["timeout"]), "must be > 0s and <= 30s"))
    allowed = _seconds(reader, fields, path, "authorizedTTL", 300.0)
    denied = _seconds(reader, fields, path, "unauthorizedTTL", 30.0)
    version = _choice(reader, fields, path, "subjectAccessReviewVersion", ("v1", "v1beta1"))
    policy = _choice(reader, fields, path, "failurePolicy", (NO_OPINION, DENY))
    conditions = _conditions(reader, fields, path)
    cache_allowed = reader.flag(fields.get("cacheAuthorizedRequests"), f"{path}.cacheAuthorizedRequests", True)
    cache_denied = reader.flag(fields.get("cacheUnauthorizedRequests"), f"{path}.cacheUnauthorizedRequests", True)
    return WebhookSettings(
        _kubeconfig(reader, fields, f"{path}.connectionInfo"),
        timeout,
        AccessWebhookSettings(
            version, allowed if cache_allowed else 0.0, denied if cache_denied else 0.0, policy, conditions
        ),
    )


def _seconds(reader: ConfigReader, fields: Fields, path: str, name: str, default: float) -> float:
    text = reader.text(fields.get(name), f"{path}.{name}")
    if not text:
        if not default:
            reader.errors.append(required(f"{path}.{name}"))
        return default
    try:
        seconds = go_seconds(text)
    except ValueError as error:
        reader.errors.append(invalid(f"{path}.{name}", text, str(error)))
        return default
    if seconds <= 0:
        reader.errors.append(invalid(f"{path}.{name}", text, "must be > 0s"))
    return seconds


def _choice(reader: ConfigReader, fields: Fields, path: str, name: str, choices: tuple[str, ...]) -> str:
    chosen = reader.text(fields.get(name), f"{path}.{name}")
    if not chosen:
        reader.errors.append(required(f"{path}.{name}"))
    elif chosen not in choices:
        reader.errors.append(not_supported(f"{path}.{name}", chosen, choices))
    return chosen


def _conditions(reader: ConfigReader, fields: Fields, path: str) -> tuple[str, ...]:
    listed = reader.objects(fields.get("matchConditions"), f"{path}.matchConditions")
    if len(listed) > _MAX_CONDITIONS:
        reader.errors.append(too_many(f"{path}.matchConditions", len(listed), _MAX_CONDITIONS))
    if listed:
        _choice(reader, fields, path, "matchConditionSubjectAccessReviewVersion", ("v1",))
    expressions: list[str] = []
    for at, entry in listed:
        reader.known(entry, at, ("expression",))
        expression = reader.text(entry.get("expression"), f"{at}.expression")
        if not expression.strip():
            reader.errors.append(required(f"{at}.expression"))
        elif expression in expressions:
            reader.errors.append(duplicate(f"{at}.expression", expression))
        else:
            _check_expression(reader, expression, f"{at}.expression")
        expressions.append(expression)
    return tuple(expressions)


def _check_expression(reader: ConfigReader, expression: str, path: str) -> None:
    from cluster.apiserver.authorization import webhook_conditions  # imports the CEL engine only if needed

    try:
        webhook_conditions.check(expression)
    except ValueError as error:
        reader.errors.append(invalid(path, expression, f"compilation failed: {error}"))


def _kubeconfig(reader: ConfigReader, fields: Fields, path: str) -> str:
    info = reader.fields(fields.get("connectionInfo"), path)
    reader.known(info, path, ("type", "kubeConfigFile"))
    kind = reader.text(info.get("type"), f"{path}.type")
    file = reader.text(info.get("kubeConfigFile"), f"{path}.kubeConfigFile")
    if not kind:
        reader.errors.append(required(f"{path}.type"))
    elif kind != "KubeConfigFile":
        # InClusterConfig is for servers that run as Pods of another cluster.
        reader.errors.append(not_supported(f"{path}.type", kind, ("KubeConfigFile",)))
    elif not file:
        reader.errors.append(required(f"{path}.kubeConfigFile"))
    elif not Path(file).is_absolute():
        reader.errors.append(invalid(f"{path}.kubeConfigFile", file, "must be an absolute path"))
    elif not Path(file).is_file():
        reader.errors.append(invalid(f"{path}.kubeConfigFile", file, "must be a regular file"))
    return file
