"""
Run the actions of probes and lifecycle hooks: HTTP, TCP, gRPC, exec and sleep.

Failures raise `HandlerFailed` with upstream's message.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence

from cluster.kubelet.backoff import format_seconds
from cluster.kubelet.containers import http_get
from cluster.kubelet.containers.environment import expand_all
from cluster.kubelet.containers.grpc_health import health_error
from cluster.kubelet.containers.http_get import BodyFailed, HttpFailed, PlainHttpResponse
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError
from cluster.kubelet.size_budget import TooLarge
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object
from cluster.net.connection_errors import dial
from cluster.net.families import host_and_port
from cluster.net.grpc.errors import rpc_error

MAX_OUTPUT = 10 * 1024
EXEC_MARGIN_SECONDS = 1
"""The runtime enforces the timeout of an exec probe. This additional time lets it report that."""

Warn = Callable[[str, str], None]
"""Records a Warning Event about the Pod: (reason, message)."""


class HandlerFailed(Exception):
    """The probe or hook action failed. `output` is what the command of a hook printed."""

    def __init__(self, message: str, output: str = "") -> None:
        super().__init__(message)
        self.output = output


class HandlerErrored(HandlerFailed):
    """The action gave no result, so a probe counts as neither a success nor a failure. `state` is for the Event."""

    def __init__(self, message: str, state: str = "unknown") -> None:
        super().__init__(message)
        self.state = state


def resolve_port(container: Object, port: int | str) -> int:
    """Resolve a port number or the name of a container port. Raises HandlerErrored."""
    if isinstance(port, int) or str(port).isdigit():
        return int(port)
    for named in container.get("ports") or ():
        if named.get("name") == port:
            return int(named["containerPort"])
    raise HandlerErrored(f"strconv.Atoi: parsing {quoted(port)}: invalid syntax")


def hook_failure(hook: Object, container: str, pod: str, failure: HandlerFailed) -> str:
    """Describe a failed hook. The text may contain secrets, so it is not for Events."""
    subject = f"for Container {quoted(container)} in Pod {quoted(pod)} failed - error: {failure}"
    if command := hook.get("exec"):
        words = " ".join(command.get("command") or ())
        return f"Exec lifecycle hook ([{words}]) {subject}, message: {quoted(failure.output)}"
    if http := hook.get("httpGet"):
        return f"HTTP lifecycle hook ({http.get('path') or ''}) {subject}"
    return f"Cannot run handler: {failure}"


class Handlers:
    def __init__(self, runtime: ContainerRuntime) -> None:
        self._runtime = runtime

    async def probe(self, probe: Object, container: Object, container_id: str, pod_ip: str, seconds: int) -> str:
        """Run a probe once with a timeout of `seconds`, and return a warning or an empty string."""
        if command := probe.get("exec"):
            await self._exec_probe(command.get("command") or (), container, container_id, seconds)
        elif http := probe.get("httpGet"):
            return await _http_probe(http, pod_ip, resolve_port(container, http["port"]), seconds)
        elif tcp := probe.get("tcpSocket"):
            await _tcp_probe(tcp.get("host") or pod_ip, resolve_port(container, tcp["port"]), seconds)
        elif grpc := probe.get("grpc"):
            if error := await health_error(host_and_port(pod_ip, grpc["port"]), grpc.get("service") or "", seconds):
                raise HandlerFailed(error)
        else:
            raise HandlerFailed("the probe specifies no action")
        return ""

    async def hook(self, hook: Object, container: Object, container_id: str, pod_ip: str, warn: Warn) -> None:
        """Run a postStart or preStop hook, without a timeout. Any HTTP status is a success."""
        if command := hook.get("exec"):
            await self._exec_hook(command.get("command") or (), container_id)
        elif http := hook.get("httpGet"):
            await _http_hook(http, pod_ip, resolve_port(container, http["port"]), warn)
        elif (pause := hook.get("sleep")) is not None:
            await asyncio.sleep(float(pause.get("seconds") or 0))
        else:
            raise HandlerFailed("the hook specifies no action")

    async def _exec_probe(self, command: Sequence[str], container: Object, container_id: str, seconds: int) -> None:
        # Only literal values are known here. As upstream, a variable with valueFrom expands to nothing.
        literals = {variable["name"]: str(variable.get("value") or "") for variable in container.get("env") or ()}
        try:
            arguments = expand_all(command, literals)
        except TooLarge as error:
            raise HandlerFailed(str(error)) from error
        try:
            async with asyncio.timeout(seconds + EXEC_MARGIN_SECONDS):
                result = await self._runtime.exec_sync(container_id, arguments, seconds)
        except (TimeoutError, ContainerRuntimeError) as error:
            if isinstance(error, ContainerRuntimeError) and error.code != "DEADLINE_EXCEEDED":
                raise HandlerErrored(rpc_error(error.code, error.message)) from error
            message = f"command timed out: {quoted(' '.join(arguments))} timed out after {format_seconds(seconds)}"
            raise HandlerFailed(message) from error
        if result.exit_code:
            raise HandlerFailed(_output(result.stdout + result.stderr))

    async def _exec_hook(self, command: Sequence[str], container_id: str) -> None:
        try:
            result = await self._runtime.exec_sync(container_id, command, 0)
        except ContainerRuntimeError as error:
            raise HandlerFailed(rpc_error(error.code, error.message)) from error
        if result.exit_code:
            message = f"command '{' '.join(command)}' exited with {result.exit_code}: {_output(result.stderr)}"
            raise HandlerFailed(message, _output(result.stdout + result.stderr))


def _output(printed: bytes) -> str:
    return printed[:MAX_OUTPUT].decode(errors="replace")


async def _http_probe(http: Object, pod_ip: str, port: int, seconds: int) -> str:
    try:
        response = await http_get.get(http, pod_ip, port, "probe", seconds)
    except HttpFailed as failure:
        raise HandlerFailed(str(failure)) from failure
    except BodyFailed as failure:
        raise HandlerErrored(str(failure), "failure") from failure
    if 300 <= response.status < 400:
        return f"Probe terminated redirects, Response body: {response.body}"
    if not 200 <= response.status < 300:
        raise HandlerFailed(f"HTTP probe failed with statuscode: {response.status}")
    return ""


async def _http_hook(http: Object, pod_ip: str, port: int, warn: Warn) -> None:
    async def send(action: Object) -> None:
        with contextlib.suppress(BodyFailed):  # a hook does not use the response
            await http_get.get(action, pod_ip, port, "lifecycle")

    try:
        await send(http)
    except PlainHttpResponse as failure:
        headers = [header for header in http.get("httpHeaders") or () if header["name"].lower() != "authorization"]
        try:
            await send({**http, "scheme": "HTTP", "httpHeaders": headers})
        except HttpFailed:
            raise HandlerFailed(str(failure)) from failure
        address = host_and_port(http.get("host") or pod_ip, port)
        text = f"request to HTTPS lifecycle hook {address} got HTTP response, retry with HTTP succeeded"
        warn("LifecycleHTTPFallback", text)
    except HttpFailed as failure:
        raise HandlerFailed(str(failure)) from failure


async def _tcp_probe(host: str, port: int, seconds: int) -> None:
    try:
        async with asyncio.timeout(seconds):
            _, writer = await asyncio.open_connection(host, port)
    except TimeoutError as error:
        raise HandlerFailed(f"dial tcp {host_and_port(host, port)}: i/o timeout") from error
    except OSError as error:
        raise HandlerFailed(dial(host, port, error)) from error
    except ValueError as error:
        raise HandlerFailed(f"dial tcp: invalid address {quoted(host)}") from error
    writer.close()
