"""
Select the credentials in image pull secrets that match an image. No I/O.

A server entry may have host wildcards and a path. The entry with the longest path is tried first. Source:
k8s.io/kubernetes, pkg/credentialprovider (keyring.go, config.go).
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from cluster.api.image_references import DOCKER_HUB, qualified_name, registry_of
from cluster.kubelet.images.verification import CredentialSource
from cluster.kubelet.runtime.interface import RegistryCredentials
from cluster.machinery.objects import Object

_HUB_KEY = "index.docker.io"
"""Docker Hub's name in Docker configuration files. Used if no other entry matches."""


class PullSecretError(Exception):
    """A pull secret is invalid. The message names the Secret but never includes its content."""


@dataclass(frozen=True, slots=True, repr=False)
class Login(RegistryCredentials):
    source: CredentialSource | None = None
    """None if the credentials are the node's, which every Pod gets."""


def credentials_for(image: str, secrets: Iterable[Object | None]) -> list[Login]:
    """Return the secrets' credentials for the image, the most specific first. Raises PullSecretError."""
    return matching_credentials(image, [entry for secret in secrets for entry in _logins(secret or {})])


def matching_credentials(image: str, logins: Iterable[tuple[str, Login]]) -> list[Login]:
    """Return the credentials whose server matches the image, the most specific first."""
    wanted = qualified_name(image)
    entries = [(_location(server), login) for server, login in logins]
    matching = [(at, login) for at, login in entries if matches_image(at, wanted)]
    if not matching and registry_of(image) in (DOCKER_HUB, _HUB_KEY):
        matching = [(at, login) for at, login in entries if at == _HUB_KEY]
    return [login for _, login in sorted(matching, key=lambda entry: entry[0], reverse=True)]


def _location(server: str) -> str:
    """`https://r.example.com/v1/` -> `r.example.com`"""
    host, _, path = re.sub(r"^https?://", "", server).partition("/")
    path = re.sub(r"^v[12](/|$)", "", path)
    return f"{host}/{path}" if path else host


def matches_image(location: str, image: str) -> bool:
    """Match the host label by label, the port exactly and the path as a prefix."""
    (host, _, path), (image_host, _, image_path) = location.partition("/"), image.partition("/")
    (name, port), (image_name, image_port) = _split_port(host), _split_port(image_host)
    labels, image_labels = name.split("."), image_name.split(".")
    return (
        port == image_port
        and len(labels) == len(image_labels)
        and image_path.startswith(path)
        and all(
            label == pattern or fnmatchcase(label, pattern) for pattern, label in zip(labels, image_labels, strict=True)
        )
    )


def _split_port(host: str) -> tuple[str, str]:
    name, colon, port = host.rpartition(":")
    return (name, port) if colon and port.isdigit() else (host, "")


def _logins(secret: Object) -> Iterator[tuple[str, Login]]:
    namespace, name, uid = ((secret.get("metadata") or {}).get(key) or "" for key in ("namespace", "name", "uid"))
    for server, entry in _servers(secret, name).items():
        if entry is None:
            continue  # a null entry names a registry without credentials
        if not isinstance(entry, dict):
            raise PullSecretError(f"pull secret {name}: the entry of {server} is not an object")
        user, password = str(entry.get("username") or ""), str(entry.get("password") or "")
        if entry.get("auth"):
            user, password = _user_and_password(str(entry["auth"]), f"pull secret {name}: `auth` of {server}")
        digest = hashlib.sha256(json.dumps([user, password]).encode()).hexdigest()
        yield server, Login(user, password, server, CredentialSource("Secret", namespace, name, uid, digest))


def _servers(secret: Object, name: object) -> Mapping[str, Any]:
    data = secret.get("data") or {}
    try:
        if ".dockerconfigjson" in data:
            servers = json.loads(base64.b64decode(data[".dockerconfigjson"])).get("auths") or {}
        elif ".dockercfg" in data:
            servers = json.loads(base64.b64decode(data[".dockercfg"])) or {}
        else:
            return {}
        return dict(servers)
    except (ValueError, TypeError, AttributeError) as error:
        raise PullSecretError(f"pull secret {name} is not a docker configuration") from error


def _user_and_password(text: str, description: str) -> tuple[str, str]:
    """Decode a base64 `auth` value, padded or not. Raises PullSecretError."""
    bare = "".join(text.split()).rstrip("=")
    try:
        pair = base64.b64decode(bare + "=" * (-len(bare) % 4), validate=True).decode(errors="replace")
    except ValueError as error:
        raise PullSecretError(f"{description} is not valid base64") from error
    user, colon, password = pair.partition(":")
    if not colon:
        raise PullSecretError(f"{description} is not the base64 of USER:PASSWORD")
    return user, password
