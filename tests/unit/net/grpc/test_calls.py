"""Splitting stream data into messages, and interpreting headers and trailers."""

import pytest
from hypothesis import given, strategies as st

from cluster.net.grpc.calls import MessageReader, framed, not_grpc, trailer_error
from cluster.net.grpc.errors import GrpcError


@given(st.lists(st.binary(max_size=200), max_size=8), st.lists(st.integers(1, 50), min_size=1, max_size=20))
def test_messages_round_trip_with_any_split(messages: list[bytes], cuts: list[int]) -> None:
    data = b"".join(framed(message) for message in messages)
    reader, received, at, turn = MessageReader(1000), [], 0, 0
    while at < len(data):
        size = cuts[turn % len(cuts)]
        received += reader.feed(data[at : at + size])
        at, turn = at + size, turn + 1

    assert received == messages
    assert not reader.unfinished


def test_a_message_above_the_limit_is_refused_at_its_prefix() -> None:
    with pytest.raises(GrpcError, match="1001 bytes"):
        MessageReader(1000).feed(framed(bytes(1001))[:5])


def test_a_compressed_message_is_refused() -> None:
    with pytest.raises(GrpcError, match="compressed"):
        MessageReader(1000).feed(b"\x01\0\0\0\x01x")


@pytest.mark.parametrize(
    ("trailers", "code", "details"),
    [
        ({"grpc-status": "14", "grpc-message": "etcdserver: no leader"}, "UNAVAILABLE", "etcdserver: no leader"),
        ({"grpc-status": "5", "grpc-message": "l%C3%B6st 100%25 %zz"}, "NOT_FOUND", "löst 100% %zz"),
        ({"grpc-status": "99"}, "UNKNOWN", ""),
        ({"grpc-status": "-1"}, "UNKNOWN", ""),
        ({}, "UNAVAILABLE", "the response ended without a grpc-status"),
    ],
)
def test_trailers_are_translated(trailers: dict[str, str], code: str, details: str) -> None:
    fault = trailer_error(trailers)

    assert fault is not None
    assert (fault.code, fault.details) == (code, details)


def test_web_server_is_not_mistaken_for_grpc_server() -> None:
    fault = not_grpc({":status": "503", "content-type": "text/html"})

    assert fault is not None
    assert fault.code == "UNAVAILABLE"
    assert not_grpc({":status": "200", "content-type": "application/grpc+proto"}) is None
