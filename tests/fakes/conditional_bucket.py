"""An S3 server for single objects, with the rules for conditional writes that different products have."""

import contextlib
import hashlib
import http.server
import threading


class Bucket(http.server.ThreadingHTTPServer):
    """
    `rule` is quoted (Amazon), bare (some Ceph gateways), weak (a compressing proxy), rejecting (no If-Match succeeds),
    ignoring, or unimplemented (Backblaze B2).
    """

    def __init__(self, rule):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.rule = rule
        self.objects = {}
        self.writes = 0
        self.throttled_writes = 0
        """The number of writes that will be answered with 429."""
        self.lock = threading.Lock()
        self.url = f"http://127.0.0.1:{self.server_port}"


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        if (content := self.server.objects.get(self.path)) is None:
            return self._error(404, "NoSuchKey")
        return self._respond(200, content, f'{"W/" * (self.server.rule == "weak")}"{_etag(content)}"')

    def do_DELETE(self):
        self.server.objects.pop(self.path, None)
        self._respond(204, b"")

    def do_PUT(self):
        content, bucket = self.rfile.read(int(self.headers["Content-Length"])), self.server
        with bucket.lock:
            if bucket.rule == "unimplemented":
                return self._error(501, "NotImplemented")
            if bucket.throttled_writes:
                bucket.throttled_writes -= 1
                return self._error(429, "TooManyRequests")
            if bucket.rule != "ignoring" and not self._condition_holds(bucket.objects.get(self.path)):
                return self._error(412, "PreconditionFailed")
            bucket.objects[self.path] = content
            bucket.writes += 1
        return self._respond(200, b"", f'"{_etag(content)}"')

    def _condition_holds(self, current):
        if "If-None-Match" in self.headers or current is None:
            return "If-None-Match" in self.headers and current is None
        accepted = {"bare": _etag(current), "rejecting": None}.get(self.server.rule, f'"{_etag(current)}"')
        return self.headers["If-Match"] == accepted

    def _error(self, status, code):
        self._respond(status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode())

    def _respond(self, status, body, etag=""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", etag)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Keep the output of tests readable."""


def _etag(content):
    return hashlib.md5(content, usedforsecurity=False).hexdigest()


@contextlib.contextmanager
def conditional_bucket(rule="quoted"):
    with Bucket(rule) as bucket:
        thread = threading.Thread(target=bucket.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield bucket
        finally:
            bucket.shutdown()
            thread.join()
