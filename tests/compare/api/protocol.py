"""Scenarios for HTTP and JSON as such: versions, methods, headers, encodings and unusual documents."""

from tests.compare.api.exchanges import request
from tests.compare.api.queries import APPLY, MAPS, MERGE, Scenarios

_GZIP = "Accept-Encoding: gzip"
_NEW = {"metadata": {"name": "c"}}
_JSON_PATCH, _STRATEGIC = "application/json-patch+json", "application/strategic-merge-patch+json"


def scenarios() -> Scenarios:
    for group, generate in {"http": _http, "gzip": _compression, "body": _bodies, "patch": _patches}.items():
        for name, requests in generate():
            yield f"{group}/{name}", requests


def _http() -> Scenarios:
    for name, target in {"list": MAPS, "watch": f"{MAPS}?watch=1&timeoutSeconds=1"}.items():
        yield f"1.0 {name}", [request("GET", target, version="1.0")]
        yield f"1.0 {name} with keep-alive", [request("GET", target, None, "Connection: keep-alive", version="1.0")]
    for headers in (
        ("Content-Type: application/json",), ("content-type: text/plain",), ("User-Agent: a/1", "User-Agent: b/1"),
        ("Accept: application/json", "Accept: application/yaml"), ("Host: other",), ("User-Agent:",),
        ("User-Agent: \xc3\xa4/1",), ("User-Agent: curl/8.0",), ("User-Agent: Wget/1.2",), ("X-Empty:",),
        ("User-Agent: Mozilla/5.0", "Accept: text/html,*/*;q=0.8"), ("Content-Encoding: identity",),
        ("Connection: close",), ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"),
        ("TE: trailers",), ("If-Match: x",), ("Cookie: a=b;;c",), ("Expect: 100-continue",), ("Expect: other",),
    ):  # fmt: skip
        yield f"create with {', '.join(headers)}", [request("POST", MAPS, {**_NEW, "data": {"k": "v"}}, *headers)]
    for media in (
        "", "application/json; charset=utf-8", "APPLICATION/JSON", "application/json;", "application/yaml",
        "text/plain", "application/x-www-form-urlencoded", "*/*", "application/json, application/json",
    ):  # fmt: skip
        yield f"media type {media!r}", [request("POST", MAPS, _NEW, media=media)]
        yield f"media type {media!r} without a body", [request("DELETE", f"{MAPS}/a", "", media=media)]
    for accept in (
        "", "*/*", "application/*", "application/json;charset=utf-8", "text/html, application/json;q=0.1", "text/plain",
        "application/json;q=0", "Application/JSON", "application/json;stream=watch", "application/json;pretty=1",
        "*/*, application/yaml", "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2", "application/json;as=Other",
        "application/yaml;as=Table;g=meta.k8s.io;v=v1", "application/json; as=Table; g=meta.k8s.io; v=v1",
    ):  # fmt: skip
        yield f"accept {accept!r}", [request("GET", f"{MAPS}/a", None, f"Accept: {accept}", observe="headers")]
    chunks = '9;note=x\r\n{"metadat\r\n10\r\na":{"name":"c"}}\r\n0\r\nX-Sum: 1\r\n\r\n'
    yield "chunks with an extension and a trailer", [request("POST", MAPS, chunks, "Transfer-Encoding: chunked")]
    yield "empty chunked body", [request("DELETE", f"{MAPS}/a", "0\r\n\r\n", "Transfer-Encoding: chunked")]
    yield "GET with a body", [request("GET", f"{MAPS}/a", "null"), request("GET", f"{MAPS}/b")]
    for target in (
        f"{MAPS}/", f"{MAPS}/a/", f"{MAPS}/%61", f"{MAPS}?", f"https://127.0.0.1{MAPS}/a", f"/{MAPS}/a", f"{MAPS}//a",
        f"{MAPS}/a/other", "/api/v1/namespaces//configmaps?fieldSelector=metadata.namespace=@",
    ):  # fmt: skip
        yield f"GET {target}", [request("GET", target)]
    yield "POST with a final slash", [request("POST", f"{MAPS}/", _NEW)]
    for method in ("HEAD", "OPTIONS"):
        for target in (f"{MAPS}/a", MAPS, "/version", "/healthz", "/api"):
            yield f"{method} {target}", [request(method, target, observe="status")]


def _compression() -> Scenarios:
    def sized(size: int, *headers: str) -> dict[str, object]:
        return request("POST", MAPS, {**_NEW, "data": {"k": "0123456789" * (size // 10)}}, *headers)

    for size in (120_000, 140_000):
        reads = [request("GET", target, None, _GZIP) for target in (f"{MAPS}/c", MAPS, MAPS, MAPS, MAPS)]
        patch = request("PATCH", f"{MAPS}/c", {"data": {"l": "v"}}, _GZIP, media=MERGE)
        yield f"{size} bytes", [sized(size, _GZIP), *reads, patch, request("GET", MAPS, None, _GZIP)]
    for accepted in ("deflate, gzip", "gzip;q=1.0", "gzip;q=0", "GZIP", "*", "br", "identity", "x-gzip"):
        yield f"accepts {accepted}", [sized(140_000), request("GET", MAPS, None, f"Accept-Encoding: {accepted}")]
    for name, header in {
        "yaml": "Accept: application/yaml",
        "protobuf": "Accept: application/vnd.kubernetes.protobuf",
    }.items():
        yield name, [sized(140_000), request("GET", MAPS, None, _GZIP, header, observe="headers")]
    yield "HTTP 1.0", [sized(140_000), request("GET", MAPS, None, _GZIP, version="1.0")]
    yield "watch", [sized(140_000), request("GET", f"{MAPS}?watch=1&timeoutSeconds=2", None, _GZIP, observe="headers")]
    for target in ("/openapi/v2", "/openapi/v3/api/v1", "/metrics", "/version"):
        yield target, [request("GET", target, None, _GZIP, observe="headers")]


def _bodies() -> Scenarios:
    for value in (
        r"\ud83d", r"\ude00\ud83d", r"\ud83d\ude00", r"\ud83d\ud83d\ude00", r"\\ud83d", r"\\\ud83d", r"\uD83Dx",
        r"\ud83d\u0041", r"\u0000", r"\/", "\xff", "\xe2\x82", "\xed\xa0\xbd", "\x7f",
    ):  # fmt: skip
        document = f'{{"metadata":{{"name":"c"}},"data":{{"k":"{value}"}}}}'
        patch = request("PATCH", f"{MAPS}/a", f'{{"data":{{"k":"{value}"}}}}', media=MERGE)
        yield f"string {value!a}", [request("POST", MAPS, document), patch]
    for name, document in {
        "duplicate and unknown fields with a bad byte": '{"metadata":{"name":"c"},"x":"\xff","data":{},"data":{}}',
        "whitespace": ' \r\n\t{"metadata":{"name":"c"}}\n\n',
        "byte order mark": '\xef\xbb\xbf{"metadata":{"name":"c"}}',
        "null fields": '{"kind":null,"apiVersion":null,"metadata":{"name":"c","labels":null,"uid":null},"data":null}',
        "null in a map": '{"metadata":{"name":"c","labels":{"k":null}},"data":{"k":null}}',
        "null in a list": '{"metadata":{"name":"c","ownerReferences":[null]}}',
        "capitalized field": '{"metadata":{"name":"c"},"Data":{"k":"v"}}',
        "empty strings": '{"kind":"","apiVersion":"","metadata":{"name":"c","namespace":"","resourceVersion":""}}',
        "integer as a float": '{"metadata":{"name":"c","generation":1.0}}',
        "base64 with line breaks": r'{"metadata":{"name":"c"},"binaryData":{"k":"YW\r\nJj\n"}}',
        "bytes as an array": '{"metadata":{"name":"c"},"binaryData":{"k":[97,98]}}',
        "two documents": '{"metadata":{"name":"c"}}{}',
        "null": "null",
    }.items():
        yield name, [request("POST", MAPS, document)]


def _patches() -> Scenarios:
    label = "/metadata/labels/x"
    for media, document in (
        (_JSON_PATCH, "[]"), (_JSON_PATCH, "null"), (MERGE, "{}"), (_STRATEGIC, "{}"), (_STRATEGIC, "null"),
        (_JSON_PATCH, f'[{{"op":"replace","path":"{label}","value":null}}]'),
        (_JSON_PATCH, '[{"op":"test","path":"/data","value":null}]'),
        (_JSON_PATCH, '[{"op":"replace","path":"/metadata/labels/y","value":"2"}]'),
        (_JSON_PATCH, f'[{{"op":"remove","path":"{label}","value":null,"from":null}}]'),
        (_STRATEGIC, '{"metadata":{"labels":null,"resourceVersion":null},"kind":null}'),
        (MERGE, '{"metadata":{"resourceVersion":"","uid":null,"creationTimestamp":null}}'),
        (f"{MERGE}; charset=utf-8", '{"data":{"k":"v"}}'),
        (APPLY, '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"},"data":{"k":"\\ud83d\\ude00"}}'),
        (APPLY, "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, creationTimestamp: null}\n...\n"),
    ):  # fmt: skip
        yield (
            f"{media.removeprefix('application/')} {document!r}",
            [request("PATCH", f"{MAPS}/a?fieldManager=m", document, media=media)],
        )
