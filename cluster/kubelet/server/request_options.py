"""
Decodes the options of the kubelet's log, exec, attach and port-forward requests.

Source: upstream pkg/kubelet/server/server.go; k8s.io/cri-streaming, packages remotecommand and portforward.
"""

from datetime import timedelta

from aiohttp import web

from cluster.api.pod_stream_options import STREAMS, PodLogOptions
from cluster.clock import utc_now
from cluster.kubelet.containers.logs import LogOptions
from cluster.kubelet.server.remote_command import StreamOptions
from cluster.machinery.go_compat.url_query import Query
from cluster.machinery.status_errors import BadRequest, Invalid


def query_of(request: web.BaseRequest) -> Query:
    return Query.parse(request.rel_url.raw_query_string)


def log_options(query: Query, pod: str) -> tuple[LogOptions, bool]:
    """Return the options, and whether the previous container's log is requested. Raises HTTPException."""
    if tail := query.text("tail"):
        query = query.changed(tailLines=None if tail == "all" else tail)
    try:
        decoded = PodLogOptions.decode(query, pod)
    except BadRequest as error:
        raise web.HTTPBadRequest(text='{"message": "Unable to decode query."}') from error
    except Invalid as error:
        raise web.HTTPUnprocessableEntity(text='{"message": "Invalid request."}') from error
    since = decoded.since_time
    if decoded.since_seconds is not None:
        now = utc_now()
        since = now - timedelta(seconds=min(decoded.since_seconds, now.timestamp()))
    stream = {"Stdout": "stdout", "Stderr": "stderr"}.get(decoded.stream or "", "")
    options = LogOptions(decoded.follow, decoded.timestamps, decoded.tail_lines, decoded.limit_bytes, since, stream)
    return options, decoded.previous


def stream_options(query: Query) -> StreamOptions:
    """
    Return the streams of exec or attach. Raises HTTPBadRequest.

    Under the kubelet's names, only 1 is true. A client that uses the API's names gets the API's rules.
    """
    if any(name in query for name, kubelet_name in STREAMS.items() if name != kubelet_name):
        options = StreamOptions(**{name: query.flag(name) for name in STREAMS})
    else:
        options = StreamOptions(**{name: query.text(kubelet_name) == "1" for name, kubelet_name in STREAMS.items()})
    if not (options.stdin or options.stdout or (options.stderr and not options.tty)):
        raise web.HTTPBadRequest(text="you must specify at least 1 of stdin, stdout, stderr\n")
    return options


def forwarded_ports(query: Query) -> list[int]:
    """Return the ports to forward. Raises HTTPBadRequest."""
    try:
        ports = list(query.ports("port"))
    except BadRequest as error:
        raise web.HTTPBadRequest(text=f'query parameter "port" is not a list of ports: {error.message}\n') from error
    if 0 in ports:
        raise web.HTTPBadRequest(text='port "0" must be > 0\n')
    return ports
