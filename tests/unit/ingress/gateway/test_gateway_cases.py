"""
The core Gateway cases of the GATEWAY-HTTP conformance profile, under their upstream names.

Cases that need a running proxy are in tests/integration/ingress.
"""

import pytest

from cluster.ingress.gateway.statuses import class_status
from tests.unit.ingress.gateway.cluster import NOW, Cluster, certificate_data, conditions_of

ROUTE = """
kind: HTTPRoute
metadata: {name: all}
spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: v1, port: 8080}]}]}
"""


def gateway(*listeners: str, more: str = "") -> str:
    lines = "\n".join(f"  - {listener}" for listener in listeners)
    return f"kind: Gateway\nmetadata: {{name: web}}\nspec:\n  gatewayClassName: hanse\n  {more}\n  listeners:\n{lines}"


HTTP = "{name: http, port: 80, protocol: HTTP}"


def https(reference: str) -> str:
    return f"{{name: https, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{reference}]}}}}"


def test_gatewayclass_observed_generation_bump() -> None:
    gateway_class = {"metadata": {"name": "hanse", "generation": 1}, "spec": {"controllerName": "hanse.io/x"}}
    first = class_status(gateway_class, NOW)
    assert conditions_of(first) == {"Accepted": "True Accepted"}
    gateway_class |= {"metadata": {"name": "hanse", "generation": 2}, "status": first}
    (condition,) = class_status(gateway_class, "2026-08-02T00:00:00Z")["conditions"]
    assert (condition["observedGeneration"], condition["lastTransitionTime"]) == (2, NOW)


def test_gateway_observed_generation_bump() -> None:
    cluster = Cluster(gateway(HTTP))
    assert {condition["observedGeneration"] for condition in cluster.gateway()["conditions"]} == {1}
    cluster.apply(gateway(HTTP, "{name: other, port: 80, protocol: HTTP, hostname: foo.example.com}"))
    status = cluster.gateway()
    every = [
        *status["conditions"],
        *(condition for status_entry in status["listeners"] for condition in status_entry["conditions"]),
    ]
    assert {condition["observedGeneration"] for condition in every} == {2}
    assert conditions_of(status) == {"Accepted": "True Accepted", "Programmed": "True Programmed"}


def test_gateway_invalid_parameters_ref() -> None:
    cluster = Cluster(gateway(HTTP, more="infrastructure: {parametersRef: {group: x.io, kind: Thing, name: thing}}"))
    assert conditions_of(cluster.gateway()) == {"Accepted": "False InvalidParameters", "Programmed": "False Invalid"}
    assert cluster.translated().traffic.listeners == ()


def test_gateway_invalid_route_kind() -> None:
    cluster = Cluster(gateway("{name: http, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: Odd}]}}"))
    status = cluster.listener("http")
    assert conditions_of(status)["ResolvedRefs"] == "False InvalidRouteKinds"
    assert status["supportedKinds"] == []
    both = "{name: http, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: Odd}, {kind: HTTPRoute}]}}"
    cluster.apply(gateway(both) + "\n---" + ROUTE)
    status = cluster.listener("http")
    assert conditions_of(status)["ResolvedRefs"] == "False InvalidRouteKinds"
    assert [kind["kind"] for kind in status["supportedKinds"]] == ["HTTPRoute"]
    assert cluster.get("http://www.example.com/") == "v1"


@pytest.mark.parametrize(
    "reference", ["{name: none}", "{group: x.io, name: good}", "{kind: Odd, name: good}", "{name: bad}"]
)
def test_gateway_invalid_tls_configuration(reference: str) -> None:
    cluster = Cluster(gateway(https(reference)))
    cluster.secret("good")
    cluster.secret("bad", data={"tls.crt": "SGVsbG8K", "tls.key": "SGVsbG8K"})
    status = cluster.listener("https")
    assert conditions_of(status)["ResolvedRefs"] == "False InvalidCertificateRef"
    assert conditions_of(status)["Programmed"] == "False Invalid"
    assert "HTTPRoute" in [kind["kind"] for kind in status["supportedKinds"]]


def test_certificate_with_mismatched_key_is_rejected() -> None:
    cluster = Cluster(gateway(https("{name: mixed}")))
    keys = certificate_data("other.example.com")
    cluster.secret("mixed", data={**certificate_data("www.example.com"), "tls.key": keys["tls.key"]})
    assert conditions_of(cluster.listener("https"))["ResolvedRefs"] == "False InvalidCertificateRef"


def test_gateway_listener_unsupported_protocol() -> None:
    odd = "{name: odd, port: 1111, protocol: example.com/odd}"
    cluster = Cluster(gateway(odd))
    assert conditions_of(cluster.gateway())["Accepted"] == "False ListenersNotValid"
    status = cluster.listener("odd")
    assert (conditions_of(status)["Accepted"], status["supportedKinds"]) == ("False UnsupportedProtocol", [])
    cluster.apply(gateway(HTTP, odd))
    assert conditions_of(cluster.gateway()) == {"Accepted": "True ListenersNotValid", "Programmed": "True Programmed"}
    assert conditions_of(cluster.listener("http"))["Accepted"] == "True Accepted"


def test_gateway_modify_listeners() -> None:
    cluster = Cluster(gateway(https("{name: cert}")) + "\n---" + ROUTE)
    cluster.secret("cert")
    assert cluster.get("http://www.example.com/") == 404
    cluster.apply(gateway(https("{name: cert}"), HTTP))
    assert [listener["attachedRoutes"] for listener in cluster.gateway()["listeners"]] == [1, 1]
    assert cluster.get("http://www.example.com/") == cluster.get("https://www.example.com/") == "v1"
    cluster.apply(gateway(HTTP))
    assert [listener["name"] for listener in cluster.gateway()["listeners"]] == ["http"]
    assert cluster.get("https://www.example.com/") == 404


FOREIGN = https("{name: cert, namespace: vault}")


def grant(namespace: str = "vault", source: str = "", target: str = "") -> str:
    source = source or "{group: gateway.networking.k8s.io, kind: Gateway, namespace: shop}"
    target = target or '{group: "", kind: Secret, name: cert}'
    return (
        f"kind: ReferenceGrant\nmetadata: {{name: grant, namespace: {namespace}}}\n"
        f"spec: {{from: [{source}], to: [{target}]}}"
    )


def test_gateway_secret_missing_reference_grant() -> None:
    cluster = Cluster(gateway(FOREIGN))
    cluster.secret("cert", "vault")
    assert conditions_of(cluster.listener("https"))["ResolvedRefs"] == "False RefNotPermitted"


@pytest.mark.parametrize(
    "wrong",
    [
        grant(namespace="elsewhere"),
        grant(source="{group: x.io, kind: Gateway, namespace: shop}"),
        grant(source="{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}"),
        grant(source="{group: gateway.networking.k8s.io, kind: Gateway, namespace: other}"),
        grant(target="{group: x.io, kind: Secret, name: cert}"),
        grant(target='{group: "", kind: Service, name: cert}'),
        grant(target='{group: "", kind: Secret, name: other}'),
    ],
)
def test_gateway_secret_invalid_reference_grant(wrong: str) -> None:
    cluster = Cluster(f"{gateway(FOREIGN)}\n---\n{wrong}")
    cluster.secret("cert", "vault")
    assert conditions_of(cluster.listener("https"))["ResolvedRefs"] == "False RefNotPermitted"


@pytest.mark.parametrize(
    "right",
    [
        pytest.param(grant(), id="GatewaySecretReferenceGrantSpecific"),
        pytest.param(grant(target='{group: "", kind: Secret}'), id="GatewaySecretReferenceGrantAllInNamespace"),
    ],
)
def test_gateway_secret_reference_grant(right: str) -> None:
    cluster = Cluster(f"{gateway(FOREIGN)}\n---\n{right}")
    cluster.secret("cert", "vault")
    conditions = conditions_of(cluster.listener("https"))
    assert (conditions["ResolvedRefs"], conditions["Programmed"]) == ("True ResolvedRefs", "True Programmed")


def test_gateway_with_attached_routes() -> None:
    selected = "allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {tier: front}}}}"
    cluster = Cluster(
        gateway(f"{{name: http, port: 80, protocol: HTTP, hostname: foo.example.com, {selected}}}")
        + f"\n---{ROUTE}---{ROUTE.replace('all', 'second')}---"
        + ROUTE.replace("all", "stranger").replace("spec: {", "spec: {hostnames: [bar.example.com], ")
    )
    assert cluster.listener("http")["attachedRoutes"] == 0
    cluster.labels["shop"] = {"tier": "front"}
    assert cluster.listener("http")["attachedRoutes"] == 2
    (parent,) = cluster.parents("stranger")
    assert conditions_of(parent)["Accepted"] == "False NoMatchingListenerHostname"


def test_routes_attach_to_listener_without_certificate() -> None:
    cluster = Cluster(gateway(https("{name: none}")) + "\n---" + ROUTE.replace("name: v1", "name: none"))
    status = cluster.listener("https")
    assert (status["attachedRoutes"], conditions_of(status)["Programmed"]) == (1, "False Invalid")
    (parent,) = cluster.parents("all")
    assert conditions_of(parent) == {"Accepted": "True Accepted", "ResolvedRefs": "False BackendNotFound"}


def test_only_conflicting_listeners_are_rejected() -> None:
    cluster = Cluster(gateway(HTTP, https("{name: cert}").replace("443", "80"), "{name: b, port: 81, protocol: HTTP}"))
    cluster.secret("cert")
    for name in ("http", "https"):
        conditions = conditions_of(cluster.listener(name))
        assert (conditions["Conflicted"], conditions["Accepted"]) == ("True ProtocolConflict", "False ProtocolConflict")
    assert conditions_of(cluster.listener("b"))["Conflicted"] == "False NoConflicts"
    assert [listener.name for listener in cluster.translated().traffic.listeners] == ["shop/web/b"]


def test_listener_requiring_client_certificates_is_rejected() -> None:
    authority = "{group: '', kind: ConfigMap, name: ca}"
    validation = f"tls: {{frontend: {{default: {{validation: {{caCertificateRefs: [{authority}]}}}}}}}}"
    cluster = Cluster(gateway(https("{name: cert}"), HTTP, more=validation))
    cluster.secret("cert")
    assert conditions_of(cluster.listener("https"))["Accepted"] == "False UnsupportedValue"
    assert conditions_of(cluster.listener("http"))["Accepted"] == "True Accepted"


def test_gateways_of_other_classes_are_ignored() -> None:
    cluster = Cluster(gateway(HTTP).replace("hanse", "other") + "\n---" + ROUTE)
    assert cluster.translated().gateways == ()
    assert cluster.parents("all") == []
