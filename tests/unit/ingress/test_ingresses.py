from typing import Any

import pytest

from cluster.api.ingress_classes import CONTROLLER, is_managed_ingress
from cluster.ingress.routes import Certificate, Host
from tests.unit.ingress.translation import OWN, ingress, path, service, translated

RULES = translated(
    ingress(
        {
            "*.foo.com": [path("/", "wildcard")],
            "foo.bar.com": [path("/", "foo-bar")],
            "exact": [path("/foo", "foo-exact", "Exact")],
            "prefix": [path("/foo", "foo"), path("/aaa/bbb", "aaa-bbb"), path("/aaa", "aaa")],
            "mixed": [path("/foo", "foo"), path("/foo", "foo-exact", "Exact")],
            "slashes": [path("/aaa/bbb/", "aaa-bbb"), path("/foo/", "foo-exact", "Exact")],
        }
    )
)[0]


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("foo.bar.com/", "foo-bar"),
        ("subdomain.bar.com/", None),
        ("bar.foo.com/", "wildcard"),
        ("baz.bar.foo.com/", None),
        ("foo.com/", None),
        ("exact/foo", "foo-exact"),
        ("exact/foo/", None),
        ("exact/FOO", None),
        ("exact/bar", None),
        ("prefix/foo", "foo"),
        ("prefix/foo/", "foo"),
        ("prefix/FOO", None),
        ("prefix/aaa/bbb", "aaa-bbb"),
        ("prefix/aaa/bbb/ccc", "aaa-bbb"),
        ("prefix/aaa/ccc", "aaa"),
        ("prefix/aaaccc", None),
        ("mixed/foo", "foo-exact"),
        ("mixed/foo/x", "foo"),
        ("slashes/aaa/bbb", "aaa-bbb"),
        ("slashes/aaa/bbb/", "aaa-bbb"),
        ("slashes/foo", None),
    ],
)
def test_hosts_and_paths(url: str, expected: str | None) -> None:
    assert service(RULES, url) == expected


def test_unmatched_requests_go_to_default_backend() -> None:
    backend = {"service": {"name": "own", "port": {"name": "http"}}}
    fallback = {"service": {"name": "fallback", "port": {"number": 80}}}
    traffic, _ = translated(
        ingress({"a.example.com": [path("/x", "x")]}, "a", defaultBackend=backend),
        ingress({"b.example.com": [path("/x", "x")], "*.example.com": [path("/", "any")]}, "b"),
        ingress({}, "c", defaultBackend=fallback),
    )
    assert service(traffic, "a.example.com/y") == "own"
    assert service(traffic, "b.example.com/y") == "fallback"
    assert service(traffic, "c.example.com/y") == "any"
    assert service(traffic, "elsewhere/y") == "fallback"


def test_oldest_of_equal_rules_wins_and_others_are_reported() -> None:
    old = ingress({"a": [path("/x", "old")]}, "z", created="2025-01-01T00:00:00Z")
    traffic, notes = translated(ingress({"a": [path("/x/", "young")]}, "a"), old)
    assert service(traffic, "a/x") == "old"
    assert [(note.owner.name, note.reason) for note in notes] == [("a", "Shadowed")]


def test_a_host_stays_served_without_its_certificate() -> None:
    tls = [{"hosts": ["a.example.com"], "secretName": "there"}, {"hosts": ["b.example.com"], "secretName": "missing"}]
    rules = {host: [path("/", "web")] for host in ("a.example.com", "b.example.com", "c.example.com")}
    traffic, notes = translated(ingress(rules, tls=tls), secrets=("there",))
    https = next(listener for listener in traffic.listeners if listener.port == 443)
    assert https.certificates == (OWN, Certificate("shop/there", "PEM of there", (Host("a.example.com"),)))
    assert [note.reason for note in notes] == ["DefaultCertificate"]
    assert {route.host.name: route.options.redirect_to_https for route in traffic.routes} == {
        "a.example.com": True,
        "b.example.com": True,
        "c.example.com": False,
    }


@pytest.mark.parametrize(
    ("spec", "annotations", "managed"),
    [
        ({"ingressClassName": "mine"}, {}, True),
        ({"ingressClassName": "theirs"}, {}, False),
        ({"ingressClassName": "unknown"}, {}, False),
        ({}, {"kubernetes.io/ingress.class": "mine"}, True),
        ({}, {"kubernetes.io/ingress.class": "hanse"}, True),
        ({}, {}, True),
    ],
)
def test_classes(spec: dict[str, Any], annotations: dict[str, str], managed: bool) -> None:
    default = {"ingressclass.kubernetes.io/is-default-class": "true"}
    classes = {
        "mine": {"metadata": {"name": "mine", "annotations": default}, "spec": {"controller": CONTROLLER}},
        "theirs": {"metadata": {"name": "theirs"}, "spec": {"controller": "example.com/other"}},
    }
    assert is_managed_ingress({"metadata": {"annotations": annotations}, "spec": spec}, classes) is managed
