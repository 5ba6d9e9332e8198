"""Send requests from the Pods of the web image. `provision verify` and the end of creation test traffic with them."""

import ssl
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import aiohttp

from cluster.machinery.objects import Object
from cluster.net import connection_errors
from inventory.model import url_host
from provisioner.operations.pod_exec import exec_in_pod
from provisioner.polling import still_pending
from provisioner.transports.base import Transport

RESPONSE_TIMEOUT = 30.0  # seconds for routes, Service rules and DNS names to reach every node
_CURL = "curl --silent --show-error --fail --noproxy '*' --connect-timeout 5 --max-time 20"
_GREETING = "hello from"
_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


class Check(NamedTuple):
    """The result of one check."""

    name: str
    ok: bool
    said: str


@dataclass(frozen=True, slots=True)
class PodRequests:
    """Each check is repeated until it passes or times out."""

    servers: Sequence[str]
    """The URLs of the API servers."""
    tls: ssl.SSLContext
    hosts: Collection[Transport] = ()
    """See `still_pending`."""

    async def to_pod(self, source: Object, target: Object) -> Check:
        """Check each address of the target."""
        port = target["spec"]["containers"][0]["ports"][0]["containerPort"]
        urls = [f"http://{url_host(entry['ip'])}:{port}/" for entry in target["status"]["podIPs"]]
        return await self._fetch("Pod to Pod", source, urls, f"{_GREETING} {target['metadata']['name']}")

    async def to_service(self, source: Object, service: Object) -> Check:
        return await self._fetch("Service", source, [f"http://{url_host(service['spec']['clusterIP'])}/"], _GREETING)

    async def to_name(self, source: Object, service: Object, domain: str) -> Check:
        """The name is absolute, so that the result does not depend on the host's search domains and name servers."""
        name = f"{service['metadata']['name']}.{service['metadata']['namespace']}.svc.{domain}."
        return await self._fetch("DNS", source, [f"http://{name}/"], _GREETING)

    async def to_api(self, source: Object) -> Check:
        login = f'--cacert {_ACCOUNT}/ca.crt --header "Authorization: Bearer $(cat {_ACCOUNT}/token)"'
        return await self._fetch(
            "API from a Pod", source, ["https://kubernetes.default.svc/version"], "gitVersion", login
        )

    async def _fetch(self, name: str, source: Object, urls: Sequence[str], expected: str, options: str = "") -> Check:
        namespace, pod = source["metadata"]["namespace"], source["metadata"]["name"]
        argv = ["sh", "-c", f'exec {_CURL} --fail-early {options} "$@"', "sh", *urls]
        servers, response = list(self.servers), ""

        async def failure() -> str:
            nonlocal response
            try:
                result = await exec_in_pod(servers[0], self.tls, namespace, pod, argv)
            except (aiohttp.ClientError, OSError) as error:
                servers.append(servers.pop(0))
                return f"cannot run curl in the Pod: {connection_errors.why(error)}"
            response = " ".join((result.stderr or result.stdout).split())[:200] or f"exit code {result.exit_code}"
            return "" if result.exit_code == 0 and expected in result.stdout else response

        if why := await still_pending(failure, RESPONSE_TIMEOUT, hosts=self.hosts):
            return Check(name, False, f"{' and '.join(urls)} from {pod}: {why}")
        return Check(name, True, response[:80])
