"""
Normalize the path of a request before routes and access rules see it. No I/O.

The rules set three variables:

- `txn.uri`: the path and query as received.
- `txn.clean`: the path without dot segments and repeated slashes, still percent-encoded. Rewrites start from it.
- `txn.path`: the clean path, decoded. Routes match it; `Match.normal_path` has the same form.

Pods receive the path as it was sent, unless it has dot segments, which servers resolve in different ways.
"""

from cluster.ingress.limits import MAX_REQUEST_PATH_BYTES

DOT_SEGMENTS = "concat(/) -m sub -- /./ /../"
_UNUSUAL = "{ var(txn.unusual) -m found }"

NORMALIZATION = (
    f"return status 414 if {{ path,length gt {MAX_REQUEST_PATH_BYTES} }}",
    "set-var(txn.uri) pathq",
    "set-var(txn.clean) path",
    "set-var(txn.path) path",
    "set-var(txn.unusual) int(1) if { path -m sub -- % // /. }",
    f"set-pathq %[path] if {_UNUSUAL}",  # the normalizers would also change the query
    f"normalize-uri percent-decode-unreserved strict if {_UNUSUAL}",
    f"normalize-uri percent-to-uppercase if {_UNUSUAL}",
    f"set-var(txn.dots) int(1) if {_UNUSUAL} {{ path,{DOT_SEGMENTS} }}",
    f"normalize-uri path-merge-slashes if {_UNUSUAL}",
    f"normalize-uri path-strip-dot if {_UNUSUAL}",
    f"normalize-uri path-strip-dotdot full if {_UNUSUAL}",
    f"deny deny_status 400 if {_UNUSUAL} {{ path -m sub -- %00 }}",
    f"set-var(txn.clean) path if {_UNUSUAL}",
    f"""set-var(txn.path) 'path,url_dec,regsub(//+,/,g),regsub(" ",%20,g)' if {_UNUSUAL}""",
    # Dot segments between encoded slashes have no meaning that all servers share.
    f"deny deny_status 400 if {_UNUSUAL} {{ var(txn.path),{DOT_SEGMENTS} }}",
    f"set-pathq %[var(txn.uri)] if {_UNUSUAL}",
    "set-path %[var(txn.clean)] if { var(txn.dots) -m found }",
)
"""The arguments of `http-request` rules."""
