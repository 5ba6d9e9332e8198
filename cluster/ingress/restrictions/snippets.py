"""
Check that the configuration snippets of nginx and HAProxy have only directives that are known not to restrict access.

Snippets are never run. Every function raises ValueError with the reason for any other snippet.
"""

import re
from collections.abc import Iterator, Sequence

NGINX_SNIPPETS = frozenset(
    {"configuration-snippet", "server-snippet", "server-snippets", "location-snippets", "auth-snippet"}
)
HAPROXY_SNIPPETS = frozenset({"backend-config-snippet", "config-backend"})

_TOKEN = re.compile(
    r"""\s+|#[^\n]*|(?P<end>[;{}])|"(?P<double>(?:[^"\\]|\\.)*+)"|'(?P<single>(?:[^'\\]|\\.)*+)'"""
    r"""|(?P<word>(?!["'])(?:\\.|\$\{|[^\s;{])++)""",
    re.DOTALL,
)
_HARMLESS = re.compile(
    r"add_header|more_set_headers|more_clear_headers|expires|etag|charset|default_type|server_tokens|set|auth_request_set"
    r"|(proxy|grpc)_(hide_header|pass_header|ignore_headers|redirect|http_version|intercept_errors|ssl_name"
    r"|ssl_server_name|max_temp_file_size|no_cache|socket_keepalive|(cookie|cache|next_upstream)\w*)"
    r"|\w*(timeout|buffer)\w*|(gzip|brotli|keepalive|sub_filter|tcp_no|opentracing|opentelemetry)\w*|client_max_body_size"
    r"|chunked_transfer_encoding|access_log|error_log|log_not_found|rewrite_log|underscores_in_headers"
    r"|ignore_invalid_headers|(port|server_name)_in_redirect|absolute_redirect|ssl_(protocols|ciphers|stapling\w*)"
    r"|ssl_prefer_server_ciphers"
)
_PROXY_HEADERS = frozenset(
    {"connection", "host", "upgrade", "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto",
     "x-real-ip"}
)  # fmt: skip
"""The request headers that HAProxy sets or needs."""
_AUTH_HEADERS = frozenset(
    {"x-forwarded-method", "x-forwarded-uri", "x-original-method", "x-original-uri", "x-original-url"}
)
"""The further headers that authorize.lua sets."""
_HEADER_NAME = re.compile(r"[a-z0-9_-]{1,128}")
_SAME_PATH = re.compile(r"/?\$[1-9]/?")
"""The replacement of a rewrite that only removes a prefix or adds a slash."""
_PREFLIGHT = re.compile(r"if\(\$request_method=OPTIONS\)")
_PLAIN_HTTP = re.compile(r"if\(\$(scheme|http_x_forwarded_proto)(=http|!=https)\)")
_WWW = re.compile(r"if\(\$host(=|~\*?\^?)www\\?\.")
_HARMLESS_IN_HAPROXY = re.compile(
    r"(#|timeout |retries |balance |compression |cookie |http-check |option (forwardfor|httpchk|redispatch|http-)"
    r"|http-(after-)?response (set|add|del|replace)-header )"
)


def check_haproxy_snippet(text: str) -> None:
    for line in filter(None, map(str.strip, text.splitlines())):
        if not _HARMLESS_IN_HAPROXY.match(line):
            raise _may_restrict(line.split()[0])


def check_nginx_snippet(text: str, *, is_for_authentication: bool = False) -> set[str]:
    """
    Return the request headers that the snippet replaces.

    The Pods may trust these headers, for example with a user's name, so clients must not be able to send them.
    """
    replaced: set[str] = set()
    for words, block in _directives(text):
        if words[0] in ("proxy_set_header", "grpc_set_header", "more_set_input_headers", "more_clear_input_headers"):
            replaced.update(_replaced_headers(words))
        elif not _is_harmless(words, block):
            raise _may_restrict(words[0])
    if is_for_authentication and (unknown := replaced - _AUTH_HEADERS):
        raise ValueError(f"the authentication server would not get the header {min(unknown)}")
    return set() if is_for_authentication else replaced


def _may_restrict(directive: str) -> ValueError:
    return ValueError(f"snippets are not run, and the directive {directive[:40]!r} may restrict access")


def _directives(text: str) -> Iterator[tuple[list[str], str]]:
    """Yield the words of each directive, and the head of the block that contains it, without spaces and quotes."""
    words: list[str] = []
    blocks, position = [""], 0
    while token := _TOKEN.match(text, position):
        position = token.end()
        if token.lastgroup != "end":
            words += [token[token.lastgroup]] if token.lastgroup else []
        elif token[0] == "}" and not words and len(blocks) > 1:
            blocks.pop()
        elif token[0] != "}" and words:
            yield words, blocks[-1]
            blocks += ["".join(words)] if token[0] == "{" else []
            words = []
        else:
            raise ValueError(f"the snippet has an unexpected {token[0]!r}")
    if words:  # nginx would want a semicolon
        yield words, blocks[-1]
    if position < len(text) or len(blocks) > 1:
        raise ValueError("the snippet has an unclosed quote or block")


def _is_harmless(words: Sequence[str], block: str) -> bool:
    if any(word in ("deny", "allow", "return", "auth_basic", "auth_request") for word in words[1:-1]):
        return words[0] == "add_header" and words[3:] == ["always"]  # otherwise a semicolon is missing before it
    match words:
        case ["if", *_] | ["location", "/"]:  # any other location takes its paths away from the Pods
            return True
        case ["rewrite", _, replacement, *_]:
            return _SAME_PATH.fullmatch(replacement) is not None
        case ["return", "200" | "204"]:
            return _PREFLIGHT.match(block) is not None
        case ["return", "301" | "302" | "307" | "308", _]:
            return bool(_PLAIN_HTTP.match(block) or _WWW.match(block))
        case _:
            return _HARMLESS.fullmatch(words[0]) is not None


def _replaced_headers(words: Sequence[str]) -> Iterator[str]:
    if words[0].startswith("more_"):
        headers = [word.partition(":")[::2] for word in words[1:]]
    elif len(words) == 3:
        headers = [(words[1], words[2])]
    else:
        raise ValueError(f"{words[0]} needs a name and a value")
    for written, value in headers:
        name = written.lower()
        if not _HEADER_NAME.fullmatch(name):
            raise _may_restrict(words[0])
        if name not in _PROXY_HEADERS and value.strip().lower() != f"$http_{name.replace('-', '_')}":
            yield name
