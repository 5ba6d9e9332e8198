"""
Run the actions of probes and lifecycle hooks: HTTP, TCP, gRPC, exec and sleep.

Failures raise `HandlerFailed` with the message for the Event. The caller enforces timeouts.
"""

import asyncio
from collections.abc import Callable, Sequence

from cluster.kubelet.containers.environment import expand_all
from cluster.kubelet.containers.http_get import HttpFailed, HttpGet, PlainHttpResponse
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError
from cluster.kubelet.size_budget import TooLarge
from cluster.machinery.objects import Object
from cluster.net.connection_errors import dial
from cluster.net.grpc.channel import Channel
from cluster.net.grpc.errors import GrpcError

MAX_OUTPUT = 10 * 1024


class HandlerFailed(Exception):
    """The probe or hook action failed."""


class HandlerNotRun(HandlerFailed):
    """The action could not be attempted, so its result is unknown."""


def resolve_port(container: Object, port: int | str) -> int:
    """Resolve a port number or the name of a container port. Raises HandlerNotRun."""
    if isinstance(port, int) or str(port).isdigit():
        return int(port)
    for named in container.get("ports") or ():
        if named.get("name") == port:
            return int(named["containerPort"])
    raise HandlerNotRun(f"couldn't find port: {port} of container {container['name']}")


class Handlers:
    def __init__(self, runtime: ContainerRuntime) -> None:
        self._runtime, self._http = runtime, HttpGet()

    async def close(self) -> None:
        await self._http.close()

    async def probe(self, probe: Object, container: Object, container_id: str, pod_ip: str, seconds: int) -> str:
        """
        Run a probe once and return a warning, or an empty string. `seconds` is the timeout for exec probes.

        Exec commands are expanded with the variables that have a literal value in the container spec.
        """
        if command := probe.get("exec"):
            plain = {e["name"]: str(e.get("value") or "") for e in container.get("env") or () if not e.get("valueFrom")}
            try:
                arguments = expand_all(command.get("command") or (), plain)
            except TooLarge as error:
                raise HandlerFailed(str(error)) from error
            await self._command(container_id, arguments, seconds)
        elif http := probe.get("httpGet"):
            return await self._http_probe(http, container, pod_ip)
        elif tcp := probe.get("tcpSocket"):
            await self._tcp(tcp.get("host") or pod_ip, resolve_port(container, tcp["port"]))
        elif grpc := probe.get("grpc"):
            await self._grpc(pod_ip, int(grpc["port"]), grpc.get("service") or "")
        else:
            raise HandlerFailed("the probe specifies no action")
        return ""

    async def hook(
        self,
        hook: Object,
        container: Object,
        container_id: str,
        pod_ip: str,
        seconds: int,
        warn: Callable[[str, str], None],
    ) -> None:
        """Run a postStart or preStop hook. Any HTTP status is a success. `warn` takes an Event reason and message."""
        if command := hook.get("exec"):
            await self._command(container_id, command.get("command") or (), seconds)
        elif http := hook.get("httpGet"):
            await self._http_hook(http, container, pod_ip, warn)
        elif pause := hook.get("sleep"):
            await asyncio.sleep(float(pause["seconds"]))
        else:
            raise HandlerFailed("the hook specifies no action")

    async def _http_probe(self, http: Object, container: Object, pod_ip: str) -> str:
        port = resolve_port(container, http["port"])
        try:
            response = await self._http.get(http, pod_ip, port, "probe", follow_other_hosts=False)
        except HttpFailed as failure:
            raise HandlerFailed(str(failure)) from failure
        if 300 <= response.status < 400:
            return f"Probe terminated redirects, Response body: {response.body}"
        if not 200 <= response.status < 300:
            raise HandlerFailed(f"HTTP probe failed with statuscode: {response.status}")
        return ""

    async def _http_hook(self, http: Object, container: Object, pod_ip: str, warn: Callable[[str, str], None]) -> None:
        port = resolve_port(container, http["port"])
        try:
            try:
                await self._http.get(http, pod_ip, port, "lifecycle", follow_other_hosts=True)
            except PlainHttpResponse:
                plain = [h for h in http.get("httpHeaders") or () if h["name"].lower() != "authorization"]
                again = {**http, "scheme": "HTTP", "httpHeaders": plain}
                await self._http.get(again, pod_ip, port, "lifecycle", follow_other_hosts=True)
                where = f"{http.get('host') or pod_ip}:{port}"
                text = f"request to HTTPS lifecycle hook {where} got HTTP response, retry with HTTP succeeded"
                warn("LifecycleHTTPFallback", text)
        except HttpFailed as failure:
            raise HandlerFailed(str(failure)) from failure

    async def _command(self, container_id: str, command: Sequence[str], seconds: int) -> None:
        try:
            result = await self._runtime.exec_sync(container_id, command, seconds)
        except ContainerRuntimeError as error:
            if error.code == "DEADLINE_EXCEEDED":
                raise HandlerFailed(f"command timed out: {error.message}") from error
            raise HandlerNotRun(error.message) from error
        if result.exit_code:
            output = (result.stdout + result.stderr)[:MAX_OUTPUT].decode(errors="replace")
            raise HandlerFailed(output or f"command exited with {result.exit_code}")

    async def _tcp(self, host: str, port: int) -> None:
        try:
            _, writer = await asyncio.open_connection(host, port)
        except OSError as error:
            raise HandlerFailed(dial(host, port, error)) from error
        writer.close()

    async def _grpc(self, host: str, port: int, service: str) -> None:
        name = service.encode()
        request = b"\x0a" + _varint(len(name)) + name if name else b""
        channel = Channel(f"{host}:{port}")
        try:
            response = await channel.unary("/grpc.health.v1.Health/Check", request, None)
        except GrpcError as error:
            raise HandlerFailed(f"error: health rpc failed: {error.details}") from error
        finally:
            await channel.close()
        if response != b"\x08\x01":  # HealthCheckResponse{status: SERVING}
            message = _SERVING_STATES.get(response[1] if len(response) > 1 else 0, "UNKNOWN")
            raise HandlerFailed(f'service unhealthy (responded with "{message}")')


_SERVING_STATES = {1: "SERVING", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])
