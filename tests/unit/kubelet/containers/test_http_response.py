"""Reading responses that arrive in pieces or never end. The node comparison covers what is accepted."""

import asyncio
import contextlib

import pytest
from hypothesis import given, strategies as st

from cluster.kubelet.containers.http_response import MAX_HEAD_BYTES, MalformedResponse, ResponseReader, parse_head
from cluster.kubelet.containers.probe_urls import Url, action_url


@pytest.mark.parametrize("size", [1, 2, 3, 1000])
async def test_response_is_read_from_pieces_of_any_size(size: int) -> None:
    text = b"HTTP/1.1 100 Go\r\n\r\nHTTP/1.1 302 Found\r\nLocation: /a\r\nTransfer-Encoding: chunked\r\n\r\n"
    text += b"2\r\nab\r\n3\r\ncde\r\n"
    stream = asyncio.StreamReader()

    async def feed() -> None:
        for start in range(0, len(text), size):
            stream.feed_data(text[start : start + size])
            await asyncio.sleep(0)

    async with asyncio.TaskGroup() as group:
        group.create_task(feed())
        reader = ResponseReader(stream)
        head = await reader.head()
        assert (head.status, head.location, await reader.body(head, 4)) == (302, "/a", b"abcd")


@pytest.mark.parametrize("repeated", [b"a", b"a: b\r\n", b"a: " + b"b" * 99_999 + b"\n\nHTTP/1.1 100 Go\n"], ids=len)
async def test_endless_head_is_rejected(repeated: bytes) -> None:
    stream = asyncio.StreamReader()
    stream.feed_data(b"HTTP/1.1 100 Go\r\n" + repeated * (MAX_HEAD_BYTES // len(repeated) + 2))
    with pytest.raises(MalformedResponse, match="headers exceeded"):
        await ResponseReader(stream).head()


@given(st.lists(st.sampled_from([b"Content-Length:", b"9" * 5000, b"\r", b"\n", b" ", b"\xff", b":"]) | st.binary()))
def test_any_header_block_is_parsed_or_rejected(parts: list[bytes]) -> None:
    with contextlib.suppress(MalformedResponse):
        assert parse_head(b"HTTP/1.1", 200, b"".join(parts) + b"\n\n").status == 200


@given(st.text())
def test_path_cannot_change_the_host_or_break_the_request_line(path: str) -> None:
    url = action_url("HTTP", "fd00::1", 8080, path)
    assert (url.host, url.port, url.target[0]) == ("fd00::1", 8080, "/")
    assert not {"\r", "\n"} & set(url.target)


@pytest.mark.parametrize(
    ("location", "resolved"),
    [
        ("g", "http://a/b/c/g"),
        ("./g/.", "http://a/b/c/g/"),
        ("../../../g", "http://a/g"),
        ("..", "http://a/b/"),
        ("?y", "http://a/b/c/d?y"),
        ("#s", "http://a/b/c/d?q"),
        ("//user@g:81/./h", "http://g:81/h"),
    ],
)
def test_location_is_resolved_as_in_rfc_3986(location: str, resolved: str) -> None:
    assert str(Url.parse("http://a/b/c/d?q").resolve(Url.parse(location))) == resolved
