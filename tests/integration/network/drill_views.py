"""
A drill's view of the names in cluster-dns, for an application with two namespaces.

    host (10.96.0.10, and the address of the view) ── pod 10.244.0.11
"""

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import dataclass

import dns.exception
import dns.message
import dns.query
import pytest

from cluster.api.drill_dns import view_service
from tests.integration.network.api import ClusterApi, cluster_api
from tests.integration.network.namespaces import Namespace, Relay, add_pod, namespaces, service
from tests.integration.network.resolver import Upstream
from tests.waiting import eventually

DNS, VIEW = "10.96.0.10", "10.96.5.5"
NAMESPACES = {"shop": "drill-shop", "data": "drill-data"}
SHOP, DATA = "shop.svc.cluster.local.", "data.svc.cluster.local."
RECORDS = {
    (f"web.{SHOP}", "A"): [f"web.{SHOP} 10.96.2.1"],
    (f"db.{DATA}", "A"): [f"db.{DATA} 10.244.2.1"],
    (f"db-0.db.{DATA}", "A"): [f"db-0.db.{DATA} 10.244.2.1"],
    (f"_peer._tcp.db.{DATA}", "SRV"): [f"_peer._tcp.db.{DATA} 0 100 2380 db-0.db.{DATA}"],
    (f"alias.{SHOP}", "A"): [f"alias.{SHOP} db.{DATA}", f"db.{DATA} 10.244.2.1"],
    ("1.2.244.10.in-addr.arpa.", "PTR"): [f"1.2.244.10.in-addr.arpa. db-0.db.{DATA}"],
    ("web.shop.svc.clusterset.local.", "A"): ["web.shop.svc.clusterset.local. 10.96.2.1"],
    ("web.drill-shop.svc.cluster.local.", "A"): ["web.drill-shop.svc.cluster.local. 10.96.2.1"],
    ("web.workshop.svc.cluster.local.", "A"): ["web.workshop.svc.cluster.local. 10.96.3.1"],
    (f"only-production.{SHOP}", "A"): [],
    ("www.example.test.", "A"): ["www.example.test. real.example.test.", "real.example.test. 203.0.113.7"],
}


@dataclass
class Lab:
    api: ClusterApi
    host: Namespace
    pod: Namespace

    def ask(self, name: str, kind: str = "A", server: str = VIEW, port: int = 53) -> list[str] | None:
        """Return the owner and the data of each record, or None without a response."""
        with self.pod.socket(socket.SOCK_DGRAM) as client, contextlib.suppress(dns.exception.Timeout):
            client.setblocking(False)
            response = dns.query.udp(dns.message.make_query(name, kind), server, 2, port, sock=client)
            return [f"{rrset.name} {record}" for rrset in response.answer for record in rrset]
        return None

    def create(self, namespace: str, name: str, **spec: object) -> None:
        obj = {"metadata": {"name": name}, "spec": {"ports": [{"name": "peer", "port": 2380}], **spec}}
        self.api.call("POST", f"/api/v1/namespaces/{namespace}/services", obj)

    def create_database(self, namespace: str, address: str) -> None:
        self.create(namespace, "db", clusterIP="None")
        endpoints = {"addressType": "IPv4", "endpoints": [{"addresses": [address], "hostname": "db-0"}]}
        endpoints |= {"metadata": {"name": "db", "labels": {"kubernetes.io/service-name": "db"}}}
        path = f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
        self.api.call("POST", path, endpoints | {"ports": [{"name": "peer", "port": 2380}]})

    def request_view(self, namespace: str, address: str) -> None:
        obj = view_service(namespace, NAMESPACES)
        obj["spec"]["clusterIP"] = address
        self.api.call("POST", f"/api/v1/namespaces/{namespace}/services", obj)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    directory = tmp_path_factory.mktemp("drill-names")
    (directory / "resolv.conf").write_text("nameserver 127.0.0.53\n")
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(cluster_api(directory))
        lab = Lab(api, *stack.enter_context(namespaces("host", "pod")))
        add_pod(lab.host, lab.pod, "10.244.0.11", "10.244.0.1")
        stack.callback(Upstream(lab.host).close)
        stack.callback(Relay(lab.host, ("127.0.0.1", 6443), ("127.0.0.1", api.port)).close)
        for name in (*NAMESPACES, *NAMESPACES.values(), "workshop", "preview-shop"):
            api.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        for number, namespace in enumerate(("shop", "drill-shop", "workshop"), 1):
            lab.create(namespace, "web", clusterIP=f"10.96.{number}.1")
        lab.create("shop", "only-production")
        lab.create("drill-shop", "alias", type="ExternalName", externalName="db.drill-data.svc.cluster.local")
        lab.create_database("data", "10.244.1.1")
        lab.create_database("drill-data", "10.244.2.1")
        lab.request_view("drill-shop", VIEW)
        flags = (f"--kubeconfig={api.kubeconfig}", f"--forward={directory / 'resolv.conf'}")
        stack.enter_context(service(lab.host, "cluster.dns", *flags, directory=directory))
        eventually(lambda: lab.ask(f"web.{SHOP}"))
        yield lab
