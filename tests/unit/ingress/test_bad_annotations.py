"""Invalid annotations on one Ingress do not affect others."""

from pathlib import Path

import pytest

from cluster.ingress.haproxy.configuration import configure
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.ingress_merge import merge_ingresses
from cluster.ingress.ingresses import read_ingress
from cluster.ingress.routes import Certificate, ServicePort
from cluster.machinery.objects import Object
from tests.fakes.ingress_requests import Request, find

OWN = Certificate("self-made", "PEM")


def ingress(name: str, created: str, **annotations: str) -> Object:
    backend = {"service": {"name": name, "port": {"number": 80}}}
    noted = {f"nginx.ingress.kubernetes.io/{key.replace('_', '-')}": text for key, text in annotations.items()}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    return {
        "metadata": {"namespace": "shop", "name": name, "creationTimestamp": created, "annotations": noted},
        "spec": {"rules": [{"host": "example.com", "http": {"paths": paths}}]},
    }


@pytest.mark.parametrize("annotations", [{"canary": "yes"}, {"canary": "true", "canary_weight": "many"}])
def test_invalid_canary_receives_no_traffic(annotations: dict[str, str]) -> None:
    older = ingress("new", "2026-01-01", **annotations)
    traffic, notes = merge_ingresses(
        map(read_ingress, (older, ingress("old", "2026-02-01"))), lambda _: "", OWN, (80, 443)
    )
    route = find(traffic, Request("example.com"))
    assert route is not None
    assert [share.target for share in route.shares] == [ServicePort("shop", "old", "80")]
    assert [note.owner.name for note in notes] == ["new"]


def test_canary_directives_are_attributed_to_the_canary() -> None:
    canary = ingress("new", "2026-02-01", canary="true", canary_by_header="x", canary_by_header_pattern="(unclosed")
    traffic, _ = merge_ingresses(
        map(read_ingress, (ingress("old", "2026-01-01"), canary)), lambda _: "", OWN, (80, 443)
    )
    configuration = configure(traffic, HaproxySettings(Path("/run/socket")))
    assert {line.owner.name for line in configuration.head if line.owner and "unclosed" in line.text} == {"new"}


@pytest.mark.parametrize("text", ["nan", "-1", "soon"])
def test_invalid_duration_is_reported(text: str) -> None:
    read = read_ingress(ingress("slow", "2026-01-01", proxy_read_timeout=text))
    assert [note.reason for note in read.notes] == ["NotHonoured"]
    assert read.routes[0].options.response_timeout == 0
