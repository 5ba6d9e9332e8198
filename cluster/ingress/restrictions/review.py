"""Decide for each annotation of an ingress controller whether to apply it, to ignore it, or to deny requests."""

import re
import shlex
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from cluster.ingress.limits import MAX_PROBLEMS, shortened
from cluster.ingress.restrictions import catalog, snippets
from cluster.machinery.objects import Object, annotations_of

NGINX = "nginx.ingress.kubernetes.io/"
IGNORE = "hanse.io/ignore-annotations"
"""Lists the annotations of the same object that are treated as if they were absent."""
UNSUPPORTED = "it is not supported and may restrict access"

_ALLOW, _DENY = "allowlist-source-range", "denylist-source-range"
_LISTS = {
    **dict.fromkeys(
        (_ALLOW, "allow-list", "allow-source-range", "inbound-cidrs", "ip_allowlist", "ip_whitelist", "whitelist",
         "load-balancer-source-ranges", "whitelist-source-range"),
        _ALLOW,
    ),
    **dict.fromkeys((_DENY, "blacklist", "blacklist-source-range", "blocklist-source-range", "deny-list"), _DENY),
}  # fmt: skip
_COMPANIONS = {
    "auth-secret": "auth-type",
    "auth-tls-secret": "auth-tls-verify-client",
    "auth-type": "auth-secret",
    "auth-url": "auth-signin",
}
"""For an annotation, another that denies requests without it."""
_TAILSCALE = "tailscale.com/"
_HTTPS_ONLY = {"force-ssl-redirect": "true"}
_ENTRY_POINTS = ("router.entrypoints", "frontend-entry-points", "protocols")
_PLAIN, _SECURE = {"web", "http", "grpc", "ws"}, {"websecure", "https", "grpcs", "wss"}
"""The usual names of the public ports. Any other may be reachable only from a private network."""


@dataclass(frozen=True, slots=True)
class Denial:
    """An annotation because of which requests are denied."""

    annotation: str
    reason: str
    is_for_host: bool = False
    """Whether the other Ingresses of its hosts deny requests too."""

    def __str__(self) -> str:
        requests = "requests for its hosts" if self.is_for_host else "requests"
        return f"{self.annotation.removeprefix(NGINX)}: {shortened(self.reason)}, so all {requests} are denied"


@dataclass(frozen=True, slots=True)
class Denied:
    """An object whose annotations make routes deny requests."""

    kind: str
    namespace: str
    name: str
    denials: tuple[Denial, ...]
    ignored: str
    """The value of IGNORE with which the routes would be served."""

    @classmethod
    def of(cls, kind: str, obj: Object, denials: Iterable[Denial]) -> "Denied":
        listed, metadata = tuple(denials)[:MAX_PROBLEMS], obj["metadata"]
        annotations = annotations_of(obj)
        keys = _ignored(annotations) | {denial.annotation for denial in listed}
        for prefix, _, name in (denial.annotation.rpartition("/") for denial in listed):
            keys.add(f"{prefix}/{_COMPANIONS.get(name, name)}")
        keys &= annotations.keys()
        return cls(kind, metadata.get("namespace") or "", metadata.get("name") or "", listed, ",".join(sorted(keys)))

    @property
    def command(self) -> str:
        """The command that serves the routes without these restrictions."""
        target = (self.kind.lower(), self.name, "--namespace", self.namespace)
        return shlex.join(("kubectl", "annotate", *target, "--overwrite", f"{IGNORE}={self.ignored}"))

    @property
    def messages(self) -> list[str]:
        """A message for each annotation, for the owner of an Ingress or a route."""
        place = f"Service {self.name}: " if self.kind == "Service" else ""
        return [f"{place}{denial}. To serve them without it, run: {self.command}" for denial in self.denials]


@dataclass(slots=True)
class Review:
    given: dict[str, str] = field(default_factory=dict)
    """The annotations to parse, by their names in ingress-nginx."""
    sources: dict[str, str] = field(default_factory=dict)
    """For each of those names, the annotation that the user wrote."""
    replaced_headers: set[str] = field(default_factory=set)
    """The request headers that snippets would replace."""
    ignored: list[str] = field(default_factory=list)
    """The harmless annotations that have no effect."""
    denials: list[Denial] = field(default_factory=list)


def effective(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the annotations without those that the user has declared ignorable."""
    ignored = _ignored(annotations)
    return {key: value for key, value in annotations.items() if key not in ignored}


def _ignored(annotations: Mapping[str, str]) -> set[str]:
    return set(annotations.get(IGNORE, "").replace(",", " ").split())


def review(annotations: Mapping[str, str]) -> Review:
    """Check the snippets of an Ingress, and translate the restrictions of other controllers to ingress-nginx's."""
    result = Review()
    own = {key.removeprefix(NGINX): value for key, value in annotations.items() if key.startswith(NGINX)}
    for name, value in own.items():
        if name not in snippets.NGINX_SNIPPETS:
            result.given[name], result.sources[name] = value, NGINX + name
    # F5's controller applies the annotations of a master to the other Ingresses of its host.
    is_master = annotations.get("nginx.org/mergeable-ingress-type") == "master"
    for key, value in sorted(annotations.items()):
        name = key.rpartition("/")[2]
        if key == "kubernetes.io/ingress.allow-http" and value.strip().lower() == "false":
            result.given |= _HTTPS_ONLY
            result.sources |= dict.fromkeys(_HTTPS_ONLY, key)
        elif key.startswith(_TAILSCALE) and annotations.get(f"{_TAILSCALE}funnel") != "true":
            result.denials.append(Denial(key, "Tailscale would serve the Ingress only to its private network"))
        elif catalog.is_for_controller(key) and (name in snippets.NGINX_SNIPPETS or own.get(name) != value):
            try:
                _review_one(result, key, annotations, is_master=is_master)
            except ValueError as why:
                result.denials.append(Denial(key, str(why), is_master or catalog.applies_to_host(name)))
    return result


def _review_one(result: Review, key: str, annotations: Mapping[str, str], *, is_master: bool) -> None:
    name, value = key.rpartition("/")[2], annotations[key]
    equivalent = None if catalog.is_harmless(name, value) else _equivalent(key, annotations)
    if equivalent is None or (is_master and equivalent):
        result.replaced_headers |= _check_harmless(name, value)
        if name in snippets.NGINX_SNIPPETS or NGINX + name not in annotations:
            result.ignored.append(key)
    elif other := _conflict(result, equivalent):
        raise ValueError(f"it differs from {other}")
    elif "auth-secret" not in equivalent.keys() & result.given.keys():
        result.given |= equivalent
        result.sources |= dict.fromkeys(equivalent, key)


def _check_harmless(name: str, value: str) -> set[str]:
    """Return the request headers that the annotation would replace. Raises ValueError if it may restrict access."""
    if name in snippets.NGINX_SNIPPETS:
        return snippets.check_nginx_snippet(value, is_for_authentication=name == "auth-snippet")
    if name in snippets.HAPROXY_SNIPPETS:
        snippets.check_haproxy_snippet(value)
    elif not catalog.is_harmless(name, value):
        raise ValueError(UNSUPPORTED)
    return set()


def _equivalent(key: str, annotations: Mapping[str, str]) -> Mapping[str, str] | None:
    """Return the annotations of ingress-nginx that have the same effect, or None if there are none."""
    prefix, _, name = key.rpartition("/")
    value = annotations[key].strip()
    if name in _LISTS and not (name == "inbound-cidrs" and f"{prefix}/group.name" in annotations):
        return {_LISTS[name]: ",".join(_words(value))}
    if name in ("auth-type", "auth-secret", "basic-auth-secret"):
        return _basic_auth(prefix, name, annotations)
    if name in _ENTRY_POINTS and set(_words(value.lower())) <= _PLAIN | _SECURE:
        return {} if _PLAIN.intersection(_words(value.lower())) else _HTTPS_ONLY
    return {name: value} if name in ("force-ssl-redirect", "limit-connections", "limit-rps") else None


def _basic_auth(prefix: str, name: str, annotations: Mapping[str, str]) -> Mapping[str, str] | None:
    def get(*names: str) -> str:
        return next((annotations[f"{prefix}/{each}"] for each in names if f"{prefix}/{each}" in annotations), "")

    kind, secret = get("auth-type") or "basic", get("auth-secret", "basic-auth-secret")
    if kind not in ("basic", "basic-auth") or not secret:
        return None
    if name == "auth-type":  # the annotation with the Secret stands for both
        return {}
    # HAProxy Technologies' controller has a key for each user.
    layout = get("auth-secret-type") or ("auth-map" if kind == "basic-auth" else "auth-file")
    realm = get("auth-realm", "basic-auth-realm")
    return {"auth-type": "basic", "auth-secret": secret, "auth-secret-type": layout, "auth-realm": realm}


def _conflict(result: Review, equivalent: Mapping[str, str]) -> str:
    """Return the annotation that already sets the same restriction to another value, or an empty string."""
    for name, value in equivalent.items():
        for other in (name, "whitelist-source-range") if name == _ALLOW else (name,):
            is_detail = name in ("auth-realm", "auth-secret-type", *_HTTPS_ONLY)
            if not is_detail and other in result.given and set(_words(result.given[other])) != set(_words(value)):
                return result.sources[other]
    return ""


def _words(text: str) -> list[str]:
    return re.findall(r"[^\s,]+", text)


def denied_service(service: Object | None) -> Denied | None:
    """Return why no Ingress or Gateway may send requests to the Service, or None."""
    if service is None or not (keys := list(filter(catalog.is_for_backend, annotations_of(service)))):
        return None
    return _denied("Service", service, keys)


def denied_route(route: Object) -> Denied | None:
    """Return why a route of Gateway API must not be served, or None. No annotation has an effect on a route."""
    return _denied(route["kind"], route, list(filter(catalog.is_for_controller, annotations_of(route))))


def _denied(kind: str, obj: Object, keys: Collection[str]) -> Denied | None:
    annotations, denials = effective(annotations_of(obj)), []
    for key in sorted(annotations.keys() & keys):
        try:
            _check_harmless(key.rpartition("/")[2], annotations[key])
        except ValueError as why:
            denials.append(Denial(key, str(why)))
    return Denied.of(kind, obj, denials) if denials else None
