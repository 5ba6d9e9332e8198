"""Parse the annotations that authenticate clients. Every function raises ValueError if the route must be closed."""

from collections.abc import Callable, Mapping

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.ingress.destinations import destination_of, is_node_local
from cluster.ingress.nginx import values, variables
from cluster.ingress.nginx.passwords import users_in
from cluster.ingress.options import BasicAuth, ClientAuth, ExternalAuth

MAX_AUTH_HEADERS = 50
MAX_AUTHORITIES = 200

Given = Mapping[str, str]
"""Annotation values by name, without the prefix."""
Secret = Callable[[str], Mapping[str, bytes]]


def basic_auth(annotations: Given, secret: Secret) -> BasicAuth:
    if annotations["auth-type"] != "basic":
        raise ValueError(f"{annotations['auth-type']!r} is not supported")
    name, kind = annotations.get("auth-secret", ""), annotations.get("auth-secret-type", "auth-file")
    if kind not in ("auth-file", "auth-map"):
        raise ValueError(f"auth-secret-type is {kind!r}, not auth-file or auth-map")
    users = users_in(secret(name), is_map=kind == "auth-map")
    if not users:
        raise ValueError(f"Secret {name!r} is not in this namespace or lists no users")
    return BasicAuth(annotations.get("auth-realm") or "Authentication required", users)


def external_auth(annotations: Given) -> ExternalAuth:
    if annotations.get("auth-method", "GET") != "GET":
        raise ValueError("auth-method must be GET")
    url = variables.checked(annotations["auth-url"])
    if is_node_local(destination_of(url)):
        raise ValueError(f"{url!r} is a loopback or link-local address of the node")
    if login := annotations.get("auth-signin", ""):
        parameter = annotations.get("auth-signin-redirect-param") or "rd"
        if f"?{parameter}=" not in login and f"&{parameter}=" not in login:
            login += f"{'&' if '?' in login else '?'}{parameter}=$scheme://$http_host$escaped_request_uri"
        variables.checked(login)
    return ExternalAuth(url, login, values.items(annotations.get("auth-response-headers", ""), MAX_AUTH_HEADERS))


def client_auth(annotations: Given, secret: Secret) -> ClientAuth | None:
    mode = annotations.get("auth-tls-verify-client", "on")
    if mode == "off":
        return None
    if mode not in ("on", "optional"):
        raise ValueError(f"auth-tls-verify-client is {mode!r}, not on, off or optional")
    name = annotations["auth-tls-secret"]
    data = secret(name)
    if not data.get("ca.crt"):
        raise ValueError(f"no Secret {name!r} with a ca.crt exists in this namespace")
    if data.get("ca.crl"):
        raise ValueError(f"Secret {name!r} has a ca.crl, and revocation lists are not supported")
    try:
        authorities = x509.load_pem_x509_certificates(data["ca.crt"])
    except (ValueError, x509.InvalidVersion):
        raise ValueError(f"the ca.crt of Secret {name!r} is not a list of PEM certificates") from None
    if len(authorities) > MAX_AUTHORITIES:
        raise ValueError(f"Secret {name!r} has {len(authorities)} CA certificates; the limit is {MAX_AUTHORITIES}")
    return ClientAuth(
        "".join(authority.public_bytes(Encoding.PEM).decode() for authority in authorities), mode == "optional"
    )
