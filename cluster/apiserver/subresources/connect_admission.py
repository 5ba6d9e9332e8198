"""
Admission for exec, attach, port-forward and proxy requests: the CONNECT operation, with the options as its object.

Source: k8s.io/apiserver, pkg/endpoints/handlers/rest.go (ConnectResource).
"""

from cluster.api.pod_stream_options import STREAMS
from cluster.apiserver.call import Call
from cluster.apiserver.requests import Admission, AdmissionRequest
from cluster.machinery.objects import Object

_PODS = {
    "exec": "PodExecOptions",
    "attach": "PodAttachOptions",
    "portforward": "PodPortForwardOptions",
    "proxy": "PodProxyOptions",
}
_PROXIES = {"nodes": "NodeProxyOptions", "services": "ServiceProxyOptions"}


def options_of(call: Call) -> Object | None:
    """Return the options object of a connect request, or None for other requests. Raises BadRequest."""
    name, plural = call.route.subresource, call.kind.resource.plural
    kind = _PODS.get(name) if plural == "pods" else _PROXIES.get(plural) if name == "proxy" else None
    if kind is None:
        return None
    options: Object = {"kind": kind, "apiVersion": "v1"}
    query = call.route.query
    if name == "proxy":
        if tail := call.route.tail:
            options["path"] = tail
        return options
    if name == "portforward":
        if ports := query.ports("ports"):
            options["ports"] = ports
        return options
    for stream in STREAMS:
        if query.flag(stream):
            options[stream] = True
    if container := query.get("container"):
        options["container"] = container
    if name == "exec" and (command := query.texts("command")):
        options["command"] = command
    return options


async def admit(admission: Admission | None, call: Call) -> None:
    """Run admission for a connect request. Raises ApiError if it is rejected."""
    options = options_of(call) if admission is not None else None
    if admission is None or options is None:
        return
    request = AdmissionRequest(
        "CONNECT",
        call.kind.resource,
        call.route.subresource,
        call.route.namespace,
        call.route.name,
        options,
        None,
        call.user,
        warnings=call.warnings,
        annotations=call.audit_annotations,
    )
    await admission.mutate(request)
    await admission.validate(request)
