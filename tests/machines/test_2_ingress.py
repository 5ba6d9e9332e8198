"""Enable ingress on a running cluster, reach a TLS host through an Ingress and a Gateway, then disable it again."""

import json
import pathlib
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from cluster.api.acme.kinds import CLUSTER_GROUP
from tests.fakes.certificate_objects import secure_ingress
from tests.long_runs import LONG
from tests.machines.conftest import NAME, Operator, machine_address, on_host, run
from tests.machines.tls import certificate_for
from tests.pebble import address_toward, every_name_at, pebble
from tests.waiting import eventually

SPACE = "traffic"
HOSTS = {"ingress": "ingress.example.com", "gateway": "gateway.example.com"}
OBJECTS = f"""
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: web}}
spec:
  tls: [{{hosts: [{HOSTS["ingress"]}], secretName: web-tls}}]
  rules:
    - host: {HOSTS["ingress"]}
      http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: web}}
spec:
  gatewayClassName: hanse
  listeners: [{{name: https, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: web-tls}}]}}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: web}}
spec:
  parentRefs: [{{name: web}}]
  hostnames: [{HOSTS["gateway"]}]
  rules: [{{backendRefs: [{{name: web, port: 80}}]}}]
"""


@pytest.fixture
def authority(cluster: Operator, tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """Create the Secret `web-tls` and a load balancer address pool, and yield the CA that clients trust."""
    pair = certificate_for(tmp_path, *HOSTS.values())
    cluster.kubectl("create", "namespace", SPACE)
    cluster.kubectl("create", "secret", "tls", "web-tls", "-n", SPACE, *pair)
    network = machine_address(cluster, 1).rpartition(".")[0]
    labels = {"hanse.io/address-pool": ""}
    pool = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "traffic", "namespace": "kube-system", "labels": labels},
        "data": {"addresses": f"{network}.200-{network}.203"},
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(pool))
    yield tmp_path / "ca.crt"
    cluster.kubectl("delete", "configmap", "traffic", "-n", "kube-system")
    cluster.kubectl("delete", "namespace", SPACE, "--wait=false")


def test_ingress_gets_a_certificate_by_an_http_challenge(
    cluster: Operator, equipped: None, tmp_path: pathlib.Path
) -> None:
    nodes = ("get", "endpointslices", "-n", "kube-system", "-l", "kubernetes.io/service-name=ingress")
    node = eventually(lambda: cluster.kubectl(*nodes, "-o=jsonpath={..addresses[0]}").split(), "an ingress node")[-1]
    with every_name_at(tmp_path, node) as names, pebble(tmp_path, dns_server=names, address=address_toward(node)) as ca:
        objects = json.dumps(ca.issuer("pebble", CLUSTER_GROUP)) + json.dumps(secure_ingress("default/acme", "a.test"))
        cluster.kubectl("apply", "-f", "-", stdin=objects)
        try:
            eventually(lambda: ca.served_serial(node, 443, "a.test"), "a trusted certificate", timeout=120)
        finally:
            print(cluster.kubectl("get", "certificateissuers,managedcertificates", "-o=wide"))
            cluster.kubectl("delete", "--ignore-not-found", "certificateissuer/pebble", "ingress/acme", "secret/acme")


def test_a_restriction_that_cannot_be_enforced_denies_until_the_advised_command(
    cluster: Operator, equipped: None, namespace: str
) -> None:
    def status_code() -> str:
        url = f"http://{machine_address(cluster, 2)}/"
        return run(["curl", "-s", "--noproxy", "*", "-m3", "-o/dev/null", "-w%{http_code}", "-HHost: b.test", url]).out

    cluster.kubectl("create", "deployment", "web", "-n", namespace, "--image=hanse.local/web:1")
    cluster.kubectl("expose", "deployment", "web", "-n", namespace, "--port=80")
    snippet = "--annotation=nginx.ingress.kubernetes.io/configuration-snippet=deny all;"
    created = cluster.try_kubectl("create", "ingress", "web", "-n", namespace, "--rule=b.test/*=web:80", snippet)
    command = created.err.strip().partition("run: ")[2]
    assert (created.code, command.split()[:2]) == (0, ["kubectl", "annotate"]), created.err
    eventually(lambda: status_code() == "403", "requests are denied")
    eventually(lambda: command in cluster.kubectl("describe", "ingress", "web", "-n", namespace), "an Event says why")
    eventually(lambda: command in cluster.provision("status", NAME).out, "the status has the command")

    cluster.kubectl(*command.split()[1:])
    eventually(lambda: status_code() == "200", "the Ingress is served")
    allow_list = "traefik.ingress.kubernetes.io/whitelist-source-range=192.0.2.0/24"
    cluster.kubectl("annotate", "ingress", "web", "-n", namespace, allow_list)
    eventually(lambda: status_code() == "403", "another controller's allow list is enforced")
    eventually(lambda: command not in cluster.provision("status", NAME).out, "the problem has ended")


def test_tls_host_is_served_by_an_ingress_and_a_gateway(
    cluster: Operator, equipped: None, authority: pathlib.Path
) -> None:
    cluster.kubectl("create", "deployment", "web", "-n", SPACE, "--image=hanse.local/web:1", "--replicas=2")
    cluster.kubectl("apply", "-n", SPACE, "-f", "-", stdin=OBJECTS)

    def status(kind: str) -> Any:
        return cluster.get(kind, "web", "-n", SPACE).get("status") or {}

    def addresses() -> list[str]:
        ingress = (status("ingress").get("loadBalancer") or {}).get("ingress") or ()
        return [entry["ip"] for entry in ingress] + [
            entry["value"] for entry in status("gateway").get("addresses") or ()
        ]

    eventually(lambda: len(set(addresses())) == 2, "both have an address")
    for host, address in zip(HOSTS.values(), addresses(), strict=True):
        location = ("--resolve", f"{host}:443:{address}", f"https://{host}/")
        argv = ["curl", "-sf", "-o", "/dev/null", "--max-time", "3", "--cacert", str(authority), *location]
        eventually(lambda argv=argv: run(argv).code == 0, f"{host} answers at {address}")

    # An Ingress of another controller, with the address that it published.
    others = yaml.safe_load(OBJECTS.split("---")[1])
    others = others | {"metadata": {"name": "theirs"}, "spec": {**others["spec"], "ingressClassName": "theirs"}}
    cluster.kubectl("apply", "-n", SPACE, "-f", "-", stdin=json.dumps(others))
    foreign = {"loadBalancer": {"ingress": [{"ip": "192.0.2.80"}]}}
    patch = ("--type=merge", "-p", json.dumps({"status": foreign}))
    cluster.kubectl("patch", "ingress", "theirs", "-n", SPACE, "--subresource=status", *patch)

    ended = cluster.provision("cluster", NAME, "--no-ingress")
    assert ended.code == 0, ended.err
    places = "/var/lib/hanse/ingress /run/hanse-ingress /etc/kubernetes/cluster-ingress.conf"
    assert on_host(cluster, 1, f"ls -d {places}; pidof haproxy; true") == ""
    if LONG:  # clearing the addresses takes ten seconds
        eventually(lambda: addresses() == [], "the addresses are cleared", timeout=60)
    assert cluster.get("ingress", "theirs", "-n", SPACE)["status"] == foreign
