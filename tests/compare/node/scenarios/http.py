"""The requests of HTTP probes, and how their responses are read."""

from tests.compare.node.probe_targets import HTTP_PORT, HTTPS_PORT, SCENARIO_HEADER
from tests.compare.node.scenarios.building import event, events, idle, probe, scenario

RESULT = {"probeResult": None}
CHUNKED = "Transfer-Encoding: chunked"
CHUNKS = "2;name=value\r\nok\r\n0\r\n\r\n"


def response(*headers, status="200 OK", body="", **fields):
    return {"text": "\r\n".join([f"HTTP/1.1 {status}", *headers, "", body]), **fields}


def redirect(target, location, status="302 Found"):
    return response(f"Location: {location}", status=status, body="moved", target=target)


def http_get(path="/", headers=(), **fields):
    pairs = [(SCENARIO_HEADER, "$NAMESPACE"), *headers]
    entries = [{"name": name, "value": value} for name, value in pairs]
    return {"httpGet": {"path": path, "port": HTTP_PORT, "httpHeaders": entries, **fields}}


RESPONSES = {
    "long-header": response("Content-Security-Policy: " + "a" * 90_000),
    "many-headers": response(*(f"X-{number}: 1" for number in range(1400))),
    "brotli": response("Content-Encoding: br", body="plain"),
    "false-gzip": response("Content-Encoding: gzip", body="plain"),
    "more-than-length": response("Content-Length: 2", body="more than two"),
    "less-than-length": response("Content-Length: 20", body="short"),
    "cut-after-limit": response("Content-Length: 20000", body="a" * 11_000),
    "body-after-204": response("Content-Length: 40", status="204 No Content", body="body"),
    "same-length-twice": response("Content-Length: 2", "content-length:  2", body="ok"),
    "different-lengths": response("Content-Length: 2", "Content-Length: 3", body="ok"),
    "invalid-length": response("Content-Length: -1"),
    "length-and-chunks": response("Content-Length: 900", CHUNKED, body=CHUNKS, hold=True),
    "invalid-chunk": response(CHUNKED, body="zz\r\nok\r\n"),
    "unknown-transfer-encoding": response("Transfer-Encoding: identity"),
    "space-in-header-name": response("X Y: 1", "Content-Length : 9"),
    "folded-header": response("X-Y: 1", "\t2"),
    "header-without-colon": response("no colon"),
    "control-character-in-header": response("X-Y: a\x01b"),
    "latin-1-header": response("X-Y: caf\xe9"),
    "line-feeds-only": {"text": "HTTP/1.1 200 OK\nContent-Length: 2\n\nok", "hold": True},
    "no-reason-phrase": {"text": "HTTP/1.0  200\r\n\r\n"},
    "version-2": {"text": "HTTP/2.0 200 OK\r\n\r\n"},
    "unfinished-head": {"text": "HTTP/1.1 200 OK\r\nX-Y: 1\r\n"},
    "other-protocol": {"text": "SSH-2.0-test\r\n", "hold": True},
    "invalid-status": response(status="OK"),
    "early-hints": response(status="103 Early Hints", body=response()["text"]),
    "status-101": response(status="101 Switching Protocols"),
    "status-299": response(status="299 Custom"),
    "status-400": response(status="400 Bad Request"),
    "status-503": response(status="503 Unavailable", body="not shown"),
    "nothing": {"text": ""},
}
PATHS = {
    "query": "/q?x=a%2Fb&y=[1]&z=a+b|é#fragment",
    "dots": "/a/../b/./c//d",
    "escapes": "/a%2Fb%7e[1]",
    "space": "/a b%2Fc/é?",
    "invalid-escape": "/100%?x=1",
    "no-slash": "healthz?x=1",
    "two-slashes": "//first/second",
    "url": "https://[::ffff:$NODE_IP]:743/path?x=1",
}
HEADERS = {
    "own": [("x-b", " 1 "), ("X-A", "2"), ("x-b", "3"), ("host", "app.test"), ("user-agent", "own"), ("Accept", "a/b")],
    "removed": [("Accept", ""), ("User-Agent", ""), ("Content-Length", "5"), ("X-Empty", "")],
    "connection": [("Connection", "keep-alive"), ("Accept-Encoding", "gzip")],
}


def _probed(name, action, responses, steps, **fields):
    main = idle(readinessProbe=probe(action, periodSeconds=5, **fields))
    return scenario(f"http/{name}", [main], steps, responses=responses, hostNetwork=True)


def scenarios():
    for name, reply in RESPONSES.items():
        yield _probed(f"response-{name}", http_get(), [reply], [RESULT])
    for name, path in PATHS.items():
        yield _probed(f"path-{name}", http_get(path), [response()], [RESULT, {"requests": 1}])
    for name, headers in HEADERS.items():
        yield _probed(f"headers-{name}", http_get(headers=headers), [response()], [RESULT, {"requests": 1}])
    yield _probed("headers-invalid", http_get(headers=[("X-A", "a\r\nX-B: b")]), [response()], [RESULT])
    yield _probed("tls", http_get(scheme="HTTPS", port=HTTPS_PORT), [response()], [RESULT, {"requests": 1}])
    yield _probed("tls-to-plain-server", http_get(scheme="HTTPS"), [], [RESULT])
    yield _probed("timeout", http_get(), [{"text": "", "hold": True}], [RESULT], timeoutSeconds=1)
    yield _probed("endless-body", http_get(), [response(body="start", hold=True)], [RESULT], timeoutSeconds=5)
    yield from _redirects()


def _redirects():
    headers = [("Host", "app.test"), ("Authorization", "Bearer test")]
    chain = [
        redirect("/a/start", "../b/./c?x=%2F", "301 Moved"),
        redirect("/b/c?x=*", "?y=1", "308 Permanent"),
        redirect("/b/c?y=1", f"https://$NODE_IP:{HTTPS_PORT}/secure", "307 Temporary"),
        redirect("/secure", f"http://$NODE_IP:{HTTP_PORT}/plain", "303 See Other"),
        redirect("/plain", "/end point"),
        response(),
    ]
    yield _probed("redirect-chain", http_get("/a/start", headers), chain, [RESULT, {"requests": 6}])
    yield _probed("redirect-loop", http_get(), [redirect("*", "/again")], [RESULT])
    yield _probed("redirect-to-error", http_get(), [redirect("/", "/gone"), response(status="404 Not Found")], [RESULT])
    yield _probed("redirect-to-other-scheme", http_get(), [redirect("/", "ftp://$NODE_IP/")], [RESULT])
    for name, reply in (
        ("to-other-host", redirect("/", "http://[::ffff:$NODE_IP]:780/login")),
        ("without-location", response(status="302 Found", body="moved")),
        ("status-300", redirect("/", "/other", "300 Multiple Choices")),
    ):
        yield _probed(f"redirect-{name}", http_get(), [reply], [RESULT, events(event("ProbeWarning"))])
