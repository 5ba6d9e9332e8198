"""Generate Ingresses whose paths and annotations mix valid values with HAProxy's special characters."""

import random

from cluster.ingress.annotations import OWN, PARSERS
from cluster.ingress.nginx.catalog import MAIN_OF
from cluster.machinery.objects import Object
from tests.fakes.ingress_objects import ingress

ANNOTATIONS = (*PARSERS, *MAIN_OF)
_PIECES = (
    "true", "cookie", "basic", "users", "5", "1k", "a", "/", "/a", "fd00::1", "fd00::1%x", "192.0.2.0/24", "$1",
    "$host",
    "${uri}", "$HOME", "%", "%[env(HOME)]", "%0a", "\\x0a", "\\", "'", '"', "#", " ", ",", ";", ":", "(", ")", "{", "}",
    "*", "?", "if", "\n", "\r", "\0", "\u2028", "é", "@here@", "[haproxy.cfg:60]", "https://auth.test/",
    f"{'a' * 16_370}shop.test|ingress/login/",
)  # fmt: skip
_ENABLING = {"affinity": "cookie", "auth-type": "basic", "auth-url": "https://auth.test/", "enable-cors": "true"}


def generated_text(generator: random.Random) -> str:
    return "".join(generator.choices(_PIECES, k=generator.choice((0, 1, 1, 2, 2, 3, 5))))


def generated_ingress(generator: random.Random, name: str, host: str) -> Object:
    annotations: dict[str, str] = {}
    for annotation in generator.sample(ANNOTATIONS, 3):
        if MAIN_OF.get(annotation) in _ENABLING:
            annotations[MAIN_OF[annotation]] = _ENABLING[MAIN_OF[annotation]]
        annotations[annotation] = generated_text(generator)
    if "auth-type" in annotations:
        annotations.setdefault("auth-secret", "users")
    obj = ingress(name, host, "/", f"/{generated_text(generator)}", spec=None, **annotations)
    if generator.random() < 0.3:
        obj["metadata"]["annotations"][f"{OWN}request-headers"] = f"X-A: {generated_text(generator)}"
    return obj
