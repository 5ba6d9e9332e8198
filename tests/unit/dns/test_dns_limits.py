"""One Service or client cannot take records or connections from the others."""

import socket
from ipaddress import IPv4Address
from typing import Any, cast

import pytest
from hypothesis import given, strategies as st

from cluster.dns.names import encode_name
from cluster.dns.records import service_records
from cluster.dns.server import MAX_TCP_CONNECTIONS, MAX_TCP_PER_CLIENT, Connections, DnsServer
from cluster.dns.wire import Type
from cluster.machinery.objects import Object
from tests.cpu_time import grows_linearly

METADATA = {"name": "web", "namespace": "team"}
NAME = encode_name("web.team.svc.cluster.local")


def headless(ports: int, endpoints: int) -> Any:
    endpoint_slice: Object = {
        "ports": [{"name": f"p{number}", "port": number + 1} for number in range(ports)],
        "endpoints": [{"addresses": [str(IPv4Address("10.244.0.1") + number)]} for number in range(endpoints)],
    }
    return service_records(
        {"metadata": METADATA, "spec": {"clusterIP": "None"}}, [endpoint_slice, endpoint_slice], "cluster.local"
    )


@given(st.text("ab.é") | st.sampled_from(["p" * 62, "p" * 63]))
def test_any_port_name_leaves_the_service_in_dns(name: str) -> None:
    spec = {"clusterIP": "10.96.0.9", "ports": [{"name": name, "port": 80}]}
    records = service_records({"metadata": METADATA, "spec": spec}, [], "cluster.local")
    assert records[NAME][Type.A] == [bytes([10, 96, 0, 9])]
    assert len(records[NAME][Type.SRV]) == 1


def test_headless_records_are_unique_and_built_in_linear_time() -> None:
    assert {kind: len(data) for kind, data in headless(2, 3)[NAME].items()} == {Type.A: 3, Type.SRV: 6}
    assert grows_linearly(lambda size: lambda: headless(20, size), 20)


def test_oversized_headless_service_keeps_only_its_addresses() -> None:
    assert {kind: len(data) for kind, data in headless(300, 100)[NAME].items()} == {Type.A: 100}


def test_error_names_the_port_that_another_program_has() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(OSError, match=rf"127\.0\.0\.1', {port}\): address already in use"):
            DnsServer(cast("Any", None), "127.0.0.1", port).bind()


def test_new_client_takes_a_connection_from_the_busiest() -> None:
    class Connection:
        is_aborted = False

        def abort(self) -> None:
            self.is_aborted = True

    connections, held = Connections(), [Connection() for _ in range(MAX_TCP_CONNECTIONS)]
    for number, connection in enumerate(held):
        assert connections.add(cast(Any, connection), f"10.244.0.{number // MAX_TCP_PER_CLIENT}")
    assert not connections.add(cast(Any, Connection()), "10.244.0.0")
    assert connections.add(cast(Any, Connection()), "10.244.1.1")
    assert [candidate for candidate in held if candidate.is_aborted] == held[:1]
