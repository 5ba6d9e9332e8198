"""Build and merge Ingresses for tests."""

from collections.abc import Mapping
from typing import Any

from cluster.ingress.annotations import NGINX
from cluster.ingress.ingress_merge import Reservations, merge_ingresses
from cluster.ingress.ingresses import read_ingress
from cluster.ingress.merging import Note
from cluster.ingress.routes import Certificate, Traffic
from cluster.machinery.objects import Object

ADA = "$6$ab$2lDVylRMp48hlYZZFOCx/xnhJEsGPynJ17rt2um9Gb8wX6ygI4uDxg3Bg43pp/Hv397hwWfT8mciHws9eE4sR/"
"""The hash of the password `secret`."""
SECRETS: Mapping[str, Mapping[str, bytes]] = {"users": {"auth": f"ada@example.com:{ADA}\n".encode()}}


def ingress(name: str, host: str, *paths: str, spec: Object | None = None, **annotations: str) -> Object:
    """Return the Ingress `NAMESPACE/NAME` for the Service NAME. Ingresses are older if their name sorts first."""
    namespace, _, name = name.partition("/")
    backend = {"service": {"name": name, "port": {"number": 80}}}
    listed = [{"path": path, "pathType": "ImplementationSpecific", "backend": backend} for path in paths or ("/",)]
    prefixed = {f"{NGINX}{key.replace('_', '-')}": value for key, value in annotations.items()}
    return {
        "metadata": {"namespace": namespace, "name": name, "creationTimestamp": name, "annotations": prefixed},
        "spec": {"rules": [{"host": host, "http": {"paths": listed}}], **(spec or {})},
    }


def merged(
    *ingresses: Object,
    secrets: Mapping[str, Mapping[str, bytes]] = SECRETS,
    pems: Mapping[str, str] | None = None,
    own: str = "PEM",
    ports: tuple[int, int] = (80, 443),
    reservations: Reservations | None = None,
) -> tuple[Traffic, list[Note]]:
    parsed = [read_ingress(obj, lambda name: secrets.get(name, {})) for obj in ingresses]
    certificates: Mapping[str, Any] = pems or {}
    return merge_ingresses(
        parsed, lambda key: certificates.get(key.name, ""), Certificate("own", own), ports, reservations
    )
