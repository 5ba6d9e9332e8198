"""
The parsers that Hanse implements itself, each with seed inputs and the properties that must hold for any input.

A target raises if the parser fails with anything but its documented error, or if its result is inconsistent.
"""

import contextlib
import datetime
from collections.abc import Callable
from dataclasses import dataclass

import orjson

from cluster.api.cel import environment
from cluster.api.cel.values import CelError, CompileError
from cluster.api.resources import PODS
from cluster.apiserver import router
from cluster.apiserver.fast_path import heads
from cluster.apiserver.proxy.links import HtmlFilter
from cluster.dns import forwarding, splicing, wire
from cluster.machinery import decode, protobuf
from cluster.machinery.cron_schedule import CronError, Schedule
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.go_compat import go_json
from cluster.machinery.labels import Selector
from cluster.machinery.objects import copy_object
from cluster.machinery.patches import json_patch, merge_patch, strategic_merge
from cluster.machinery.server_side_apply import managed_fields
from cluster.machinery.status_errors import ApiError
from cluster.net.grpc import frames, headers
from cluster.net.grpc.errors import ProtocolError

_NOW = datetime.datetime(2026, 3, 1, tzinfo=datetime.UTC)
_QUESTION = b"\x03web\x07example\x00\x00\x01\x00\x01"
_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "a", "finalizers": ["x", "y"], "labels": {"a": "b"}},
    "spec": {"containers": [{"name": "c", "env": [{"name": "A"}, {"name": "B"}], "ports": [{"containerPort": 1}]}]},
}


@dataclass(frozen=True, slots=True)
class Target:
    check: Callable[[bytes], None]
    seeds: tuple[bytes, ...]


def http_head(data: bytes) -> None:
    boundary = heads.Boundary()
    boundary.passed(data)
    if (read := heads.split(data)) is not None and heads.read_headers(read[1]) is not None:
        assert b"\ncontent-length:" not in data.lower()
        with contextlib.suppress(ApiError):
            router.route("GET", *read[0].decode().partition("?")[::2])
    if (write := heads.split_write(data, 1000)) is not None and heads.read_headers(write.block) is not None:
        assert heads.body_length(data[: write.end - 4]) in (write.length, None)


def grpc_frames(data: bytes) -> None:
    with contextlib.suppress(ProtocolError):
        whole, reader = frames.FrameReader().feed(data), frames.FrameReader()
        assert reader.feed(data[: len(data) // 2]) + reader.feed(data[len(data) // 2 :]) == whole
        for kind, flags, _, payload in whole:
            if kind == frames.SETTINGS:
                frames.read_settings(payload)
            elif kind == frames.HEADERS:
                headers.decode(frames.content(kind, flags, payload))
            elif kind == frames.WINDOW_UPDATE:
                frames.number(payload)


def protobuf_body(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        assert orjson.dumps(protobuf.decode_message(protobuf.message_of("v1", "Pod"), data))
    with contextlib.suppress(ApiError):
        assert orjson.dumps(decode.decode_body(data, decode.PROTOBUF).obj)


def dns_packet(data: bytes) -> None:
    splicing.read_ordinary(data)
    try:
        assert wire.parse_query(data).question in data
    except wire.BadQuery as error:
        wire.refusal(data, error)
    with contextlib.suppress(forwarding.BadReply):
        forwarding.parse_reply(data, 1, _QUESTION)[0].aged(5)


def selectors(data: bytes) -> None:
    text, labels = data.decode(errors="replace"), {"a": "1", "b": "x"}
    try:
        selector = Selector.parse(text)
    except ApiError:
        pass
    else:
        assert selector.matches(labels) == all(requirement.matches(labels) for requirement in selector.requirements)
        assert set(Selector.parse(str(selector)).requirements) == set(selector.requirements)
    with contextlib.suppress(ApiError):
        FieldSelector.parse(text).matches(labels)


def cel(data: bytes) -> None:
    with contextlib.suppress(CelError, CompileError):
        program = environment.dynamic("self").compile(data.decode(errors="replace"))
        assert program.evaluate({"self": {"n": 2, "s": "a,b", "l": [1, 2.5, "x"]}}, 10_000)[1] <= 10_000


def cron(data: bytes) -> None:
    with contextlib.suppress(CronError):
        following = Schedule.parse(data.decode(errors="replace")).next_after(_NOW, datetime.UTC)
        assert following is None or following > _NOW


def patches(data: bytes) -> None:
    try:
        patch = orjson.loads(data)
    except orjson.JSONDecodeError:
        return
    pod = copy_object(_POD)
    for apply in (json_patch.apply, merge_patch.apply, lambda old, new: strategic_merge.apply(PODS, old, new)):
        with contextlib.suppress(ApiError):
            assert orjson.dumps(apply(copy_object(pod), orjson.loads(data)))
    if isinstance(patch, dict):
        with contextlib.suppress(ApiError):
            managed_fields.apply(PODS, pod, {**patch, "apiVersion": "v1", "kind": "Pod"}, "fuzz", True, _NOW)
    assert pod == _POD


def documents(data: bytes) -> None:
    go_json.syntax_error(data)
    for media in (decode.JSON, decode.YAML):
        with contextlib.suppress(ApiError):
            assert orjson.dumps(decode.decode_body(data, media).obj)


def html(data: bytes) -> None:
    change = HtmlFilter(lambda url: f"/proxy{url}")
    output = b"".join(change.feed(data)) + change.end()
    assert output == data or b"<" in data or b"&" in data


TARGETS = {
    "http": Target(
        http_head,
        (
            b"GET /api/v1/pods?watch=1&a=%20 HTTP/1.1\r\nAuthorization: Bearer t\r\nAccept: */*;q=0.5;as=Table\r\n\r\n",
            b"POST /api/v1/pods HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nConnection: keep-alive\r\n\r\n{}",
        ),
    ),
    "grpc": Target(
        grpc_frames,
        (
            frames.settings({frames.MAX_FRAME_SIZE: 20_000}) + frames.window_update(1, 5),
            frames.frame(frames.HEADERS, 4, 1, headers.response_block([("grpc-status", "0")], begins=True)),
            frames.frame(frames.HEADERS, 4, 1, b"\x88\x00\x83\xf2\xb2\x7f\x81\x07"),
        ),
    ),
    "protobuf": Target(
        protobuf_body,
        (
            b"k8s\x00\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x05\x0a\x03\x0a\x01a",
            b"\x0a\x11\x0a\x01a\x42\x04\x08\x01\x10\x01\x5a\x06\x0a\x01a\x12\x01b\x12\x07\x12\x03\x0a\x01c\x20\x05",
        ),
    ),
    "dns": Target(
        dns_packet,
        (
            wire.build_query(1, _QUESTION[:-4], 1),
            b"\0\1\x81\x80\0\1\0\1\0\0\0\0" + _QUESTION + b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4\xc0\0\2\1",
        ),
    ),
    "selectors": Target(selectors, (b"a in (1,2),b notin (),!c,d,a>0,a<5,e!=f,b==x,g,h", b"a.b=c\\,d,e!=f")),
    "cel": Target(
        cel,
        (
            b"self.l.exists(x, x == 1) && self.s.split(',').join('-').size() / self.n > 0",
            b"timestamp('2026-01-01T00:00:00Z') + duration('1.5h') > timestamp(9)",
            b"quantity('1Gi').add(2).asInteger() % int(1e3) + self.?x.orValue(1)",
            b"cidr('fd00::/8').containsIP('::1') ? '%.2f %s'.format([1.0, self]) : url('http://a:1/?b').getPort()",
            b"url('h://a:_[_]b').getPort()",
            b"semver('1.2.3-a').major() + self.s.substring(1, 2).indexOf('b', 0) + {1: [2]}[1][0]",
        ),
    ),
    "cron": Target(cron, (b"*/5 1-3,7 31 feb-dec/2 mon", b"@every 1h30.5m", b"@daily", b"TZ=UTC 0 0 ? * 0")),
    "patches": Target(
        patches,
        (
            b'[{"op":"copy","from":"/spec","path":"/a"},{"op":"move","from":"/a/containers/0","path":"/b"}]',
            b'{"metadata":{"$deleteFromPrimitiveList/finalizers":["x"],"finalizers":["z"],"labels":{"a":null}}}',
            b'{"spec":{"$retainKeys":["containers"],"$setElementOrder/containers":[{"name":"c"}],'
            b'"containers":[{"name":"c","env":[{"name":"A","$patch":"delete"}]}]}}',
            b'{"metadata":{"name":"a"},"spec":{"containers":[{"name":"c","ports":[{"containerPort":2}]}]}}',
            b'{"metadata":{"name":"a"},"spec":{"containers":[{"name":"c","ports":[{"containerPort":1e20}]}]}}',
        ),
    ),
    "documents": Target(
        documents,
        (b'{"a":[1,-2.5e3,true,"\\u00e9"],"a":{}}', b"a: &a {b: 0x1f}\nc: {<<: *a, 1: !!int 07}\nd: |\n  text\n"),
    ),
    "html": Target(html, (b'<!DOCTYPE html><a href="/a&amp;b">&#1;<!--c--><script>1<2</script><![CDATA[x]]><?p?>',)),
}
