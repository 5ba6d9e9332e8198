"""Addresses of log receivers."""

import pytest

from cluster.machinery.log_receiver import ReceiverError, read_receiver


@pytest.mark.parametrize(
    ("address", "kind", "transport", "servers", "path"),
    [
        ("kafka://b1:9092,b2/logs", "kafka", "tcp", (("b1", 9092), ("b2", 9092)), "logs"),
        ("kafka+tls://[::1]:9093/logs?sasl.mechanism=SCRAM-SHA-512", "kafka", "tls", (("::1", 9093),), "logs"),
        ("gelf://graylog", "gelf", "tcp", (("graylog", 12201),), ""),
        ("loki+https://loki/loki/api/v1/push", "loki", "https", (("loki", 3100),), "loki/api/v1/push"),
        ("elasticsearch://s/index", "opensearch", "http", (("s", 9200),), "index"),
        ("https://collector/a/b", "http", "https", (("collector", 443),), "a/b"),
        ("http://collector/in?source=prod", "http", "http", (("collector", 80),), "in?source=prod"),
    ],
)
def test_url_specifies_type_transport_servers_and_path(
    address: str, kind: str, transport: str, servers: tuple[tuple[str, int], ...], path: str
) -> None:
    receiver = read_receiver(address)
    assert (receiver.kind, receiver.transport, receiver.servers, receiver.path) == (kind, transport, servers, path)


@pytest.mark.parametrize(
    ("address", "said"),
    [
        ("syslog://x", "unknown receiver type"),
        ("x", "unknown receiver type"),
        ("loki+udp://x", "does not support the transport udp"),
        ("kafka://b1:9092", "needs a topic"),
        ("opensearch://s", "needs an index name"),
        ("http://a,b/x", "one server"),
        ("loki://user:secret@x", "must not contain credentials"),
        ("loki://x:port", "not a valid server address"),
        ("loki://", "needs a server"),
        ("loki://x?org=a", "only the query parameter tenant"),
        ("loki://x?tenant=a%0Ab", "valid Loki tenant ID"),
        ("opensearch://s/index?pipeline=x", "does not accept query parameters"),
    ],
)
def test_invalid_url_is_rejected_with_reason(address: str, said: str) -> None:
    with pytest.raises(ReceiverError, match=said):
        read_receiver(address)
