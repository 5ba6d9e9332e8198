"""Derives the certificates that annotated Ingresses and Gateways request. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from cluster.api.acme.names import ISSUER
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Key, Object, key_of
from cluster.shares.limits import CERTIFICATE_HOSTS
from cluster.shares.tables import Budgets, oldest_first

MAX_HOSTS = 100
"""The limit of Let's Encrypt for one certificate."""


@dataclass(frozen=True, slots=True)
class Use:
    """One reference from an Ingress or Gateway to a Secret."""

    user: Object
    secret: Key
    hosts: tuple[str, ...] = ()
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Request:
    """The certificate for one Secret, with the hosts of all objects that refer to it."""

    secret: Key
    issuer: str
    hosts: tuple[str, ...]
    uses: tuple[Use, ...]
    problem: str

    @property
    def users(self) -> list[Object]:
        return list({use.user["metadata"]["uid"]: use.user for use in self.uses}.values())


def requests_of(objects: Iterable[Object]) -> dict[Key, Request]:
    by_secret: dict[Key, list[Use]] = {}
    annotated = list(filter(_is_requesting, objects))
    refused = refused_requesters(annotated)
    for obj in sorted(annotated, key=title_of):
        if refusal := refused.get((obj["kind"], key_of(obj))):
            uses = [_use(obj, "", (), f"gets no certificates, because {refusal}")]
        else:
            uses = list(_ingress_uses(obj) if obj["kind"] == "Ingress" else _gateway_uses(obj))
        for use in uses or [_use(obj, "", ())]:
            by_secret.setdefault(use.secret, []).append(use)
    return {secret: _request(secret, uses) for secret, uses in by_secret.items()}


def refused_requesters(objects: Iterable[Object]) -> dict[tuple[str, Key], str]:
    """Return why each Ingress or Gateway above its namespace's limit gets no certificates, by its kind and key."""
    budgets, refused = Budgets(), {}
    for obj in oldest_first(filter(_is_requesting, objects)):
        spec, key = obj.get("spec") or {}, key_of(obj)
        hosts = (
            sum(len(entry.get("hosts") or ()) or 1 for entry in spec.get("tls") or ())
            if obj["kind"] == "Ingress"
            else 0
        )
        hosts += sum(
            len((entry.get("tls") or {}).get("certificateRefs") or ()) for entry in spec.get("listeners") or ()
        )
        if refusal := budgets.charge(key.namespace, {CERTIFICATE_HOSTS: hosts}):
            refused[obj["kind"], key] = refusal
    return refused


def certificates_over_limits(objects: Iterable[Object]) -> list[str]:
    """Name the existing Ingresses and Gateways whose certificates a controller with this limit does not renew."""
    refused = refused_requesters(objects)
    return [f"the certificates of {kind} {key} will not be renewed: {why}" for (kind, key), why in refused.items()]


def _is_requesting(obj: Object) -> bool:
    return ISSUER in (obj["metadata"].get("annotations") or {}) and not obj["metadata"].get("deletionTimestamp")


def title_of(obj: Object) -> str:
    return f"{obj['kind']} {obj['metadata']['name']}"


def _request(secret: Key, uses: list[Use]) -> Request:
    issuers = sorted({use.user["metadata"]["annotations"][ISSUER] for use in uses})
    listed = {host for use in uses for host in use.hosts}
    # Let's Encrypt rejects an order in which a wildcard makes another name redundant.
    hosts = tuple(sorted(host for host in listed if host.startswith("*.") or wildcard_for(host) not in listed))
    problems = [f"{title_of(use.user)} {use.problem}" for use in uses if use.problem]
    if len(issuers) > 1:
        problems.append(f"the objects that use this Secret name different issuers: {', '.join(issuers)}")
    if len(hosts) > MAX_HOSTS:
        problems.append(f"a certificate can have at most {MAX_HOSTS} hosts; use several Secrets")
    return Request(secret, issuers[0], hosts, tuple(uses), "; ".join(dict.fromkeys(problems)))


def wildcard_for(host: str) -> str:
    """Return the wildcard whose certificate is valid for the host."""
    return f"*.{host.partition('.')[2]}"


def _use(obj: Object, secret: str, hosts: Iterable[str], problem: str = "") -> Use:
    """A reference without a valid Secret name is reported under a name such as `web.ingress`."""
    namespace, name = key_of(obj)
    if not secret or dns_subdomain(secret):
        field = "spec.tls[].secretName" if obj["kind"] == "Ingress" else "tls.certificateRefs of an HTTPS listener"
        substitute = f"{name[:240].rstrip('.-')}.{obj['kind'].lower()}"
        return Use(obj, Key(namespace, substitute), (), problem or f"needs a valid Secret name in {field}")
    return Use(obj, Key(namespace, secret), tuple(hosts), problem)


def _ingress_uses(ingress: Object) -> Iterator[Use]:
    for entry in (ingress.get("spec") or {}).get("tls") or ():
        hosts = entry.get("hosts") or ()
        yield _use(ingress, entry.get("secretName") or "", hosts, "" if hosts else "needs hosts in spec.tls[].hosts")


def _gateway_uses(gateway: Object) -> Iterator[Use]:
    namespace = key_of(gateway).namespace
    for listener in gateway["spec"].get("listeners") or ():
        tls, name = listener.get("tls") or {}, listener["name"]
        for reference in tls.get("certificateRefs") or () if tls.get("mode") != "Passthrough" else ():
            is_secret = not reference.get("group") and reference.get("kind", "Secret") == "Secret"
            if not is_secret or reference.get("namespace", namespace) != namespace:
                yield _use(gateway, "", (), f"must refer to a Secret in its own namespace in the listener {name}")
            elif not listener.get("hostname"):
                yield _use(gateway, reference["name"], (), f"needs a hostname in the listener {name}")
            else:
                yield _use(gateway, reference["name"], (listener["hostname"],))
