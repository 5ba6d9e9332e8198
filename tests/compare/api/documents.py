"""Scenarios for what requests carry: YAML, selectors, names that need escapes, identities and discovery."""

from urllib.parse import quote

from tests.compare.api.exchanges import request
from tests.compare.api.queries import APPLY, MAPS, Scenarios

_ROLES = "/apis/rbac.authorization.k8s.io/v1/namespaces/@/roles"
_REVIEWS = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
_YAML_HEAD = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n"
_AS = "Accept: application/json;g=meta.k8s.io;v=v1;as="


def scenarios() -> Scenarios:
    groups = {"yaml": _yaml, "selector": _selectors, "name": _names, "identity": _identities, "form": _forms}
    for group, generate in groups.items():
        for name, requests in generate():
            yield f"{group}/{name}", requests


def _yaml() -> Scenarios:
    for data in (
        "{k: 2020-01-01}", "{k: 12:30}", "{1: a, 1.5: b, y: c}", "{k: !!str 1}", "{k: !!binary YQ==}", "{k: ~}",
        "{k: =}", "{k: 0o7z, l: 1_a, m: .e}", "{k: &x a, l: *x}", "{<<: {k: a}, l: b}", '{k: "\\x41\\u00e4\\e\\/"}',
        "\n  k: |+\n    a\n\n", "\n  k: >-\n    a\n    b\n", "\r\n  k: a\r\n", "\n  k:\ta\n", "\n  k: a\tb # c\n",
        "{k: a}\n---\n", "{k: a}\n---\nother: 1\n", "{k: a:b, l: 'it''s'}", "{k: !unknown a}",
    ):  # fmt: skip
        document = f"{_YAML_HEAD}data: {data}"
        created = request("POST", f"{MAPS}?dryRun=All", document, media="application/yaml")
        yield repr(data), [created, request("PATCH", f"{MAPS}/c?fieldManager=m", document, media=APPLY)]
    for name, start in {
        "byte order mark": "\xef\xbb\xbf",
        "directive": "%YAML 1.1\n---\n",
        "comment": "# a\n---\n",
    }.items():
        yield name, [request("POST", MAPS, start + _YAML_HEAD, media="application/yaml")]
    values = {"a": "yes", "b": "1e3", "c": "0o7", "d": "a\nb\n", "e": "", "f": " a", "g": "12:30", "h": "\u00e4"}
    document = {"metadata": {"name": "c"}, "data": values}
    yield "response", [request("POST", MAPS, document, "Accept: application/yaml", observe="headers")]


def _selectors() -> Scenarios:
    for selector in (
        " x = 1 ", "x==1", "x=", "x!=", "x in ()", "x in (,1)", "x notin(1)", "x>0", "x<1", "! x", "x,x", "x,",
        "in", "in=in", "x in (1) ,!y", "x\t=\n1", " ",
    ):  # fmt: skip
        yield f"label {selector!r}", [request("GET", f"{MAPS}?labelSelector={quote(selector)}")]
    for selector in ("metadata.name = a", "metadata.name=", "metadata.name!=a,", "=", "metadata.namespace!=", " "):
        yield f"field {selector!r}", [request("GET", f"{MAPS}?fieldSelector={quote(selector)}")]


def _names() -> Scenarios:
    for name in ("a:b", "a b", "a+b", "a?b#c", "a;b", "\u00e4", "watch", "status", "...", "a\\b", "{a}"):
        paths = dict.fromkeys(f"{_ROLES}/{quote(name, safe=safe)}" for safe in ("", ":+;"))
        reads = [request("GET", path) for path in paths]
        yield (
            ascii(name),
            [request("POST", _ROLES, {"metadata": {"name": name}}), *reads, request("DELETE", min(paths))],
        )


def _identities() -> Scenarios:
    for headers in (
        ("Impersonate-User: a", "Impersonate-User: b"), ("Impersonate-User:",), ("impersonate-user: \xc3\xa4",),
        ("Impersonate-User: a", "Impersonate-Group: g, h", "Impersonate-Group: i"),
        ("Impersonate-User: a", "Impersonate-Extra-Ab%2Fc: 1", "Impersonate-Extra-ab%2fc: 2", "Impersonate-Uid: u"),
        ("Impersonate-User: a", "Impersonate-Extra-%zz: 1"), ("Impersonate-User: system:serviceaccount:a:b",),
        ("X-Remote-User: a",), ("Authorization: Basic YTpi",),
    ):  # fmt: skip
        yield ascii(", ".join(headers)), [request("POST", _REVIEWS, {}, *headers)]


def _forms() -> Scenarios:
    targets = {"object": f"{MAPS}/a", "list": MAPS, "watch": f"{MAPS}?watch=1&timeoutSeconds=1", "none": f"{MAPS}/c"}
    for kind in ("PartialObjectMetadata", "PartialObjectMetadataList"):
        for name, target in targets.items():
            yield f"{kind} of {name}", [request("GET", target, None, _AS + kind)]
    yield "metadata of a deletion", [request("DELETE", f"{MAPS}/a", None, f"{_AS}PartialObjectMetadata")]
    for target in (
        "/api/",
        "/api/v1/",
        "/apis/",
        "/apis/apps/",
        "/apis/apps/v1/",
        "/version/",
        "/openapi/v3/",
        "/livez/",
    ):
        yield f"GET {target}", [request("GET", target, observe="status")]
    for target in ("/version", "/api", "/apis/apps/v1", "/openapi/v3", "/healthz"):
        for accept in ("application/yaml", "text/plain", "application/json, */*"):
            yield f"{target} as {accept}", [request("GET", target, None, f"Accept: {accept}", observe="headers")]
    yield "OPTIONS *", [request("OPTIONS", "*", observe="status")]
