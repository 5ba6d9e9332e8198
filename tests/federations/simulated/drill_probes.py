"""A stand-in for the commands in a drill's probe. tests/soak/test_drill_names.py runs the real ones."""

import contextlib
import zlib
from collections.abc import AsyncIterator, Callable, Sequence

from cluster.api.drill_dns import SERVICE
from cluster.api.resources import PODS, SERVICES
from cluster.client.pod_exec import STDOUT
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.backups.holds import parts
from cluster.data.backups.isolation.probe import GREETING
from cluster.data.kinds import NETWORK_POLICIES
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.settings import CLUSTER_DNS_ADDRESS

CLUSTER_DNS = {"clusterIP": CLUSTER_DNS_ADDRESS, "ports": [{"port": 53, "protocol": "UDP"}]}


def address_of(pod: Object) -> str:
    number = zlib.crc32(f"{pod['metadata']['namespace']}/{pod['metadata']['name']}".encode())
    return f"10.244.{number >> 8 & 255}.{number & 255}"


class _Output:
    def __init__(self, text: str) -> None:
        self._chunks = [(STDOUT, text.encode())]

    async def read(self) -> tuple[int, bytes] | None:
        return self._chunks.pop() if self._chunks else None


class Network:
    """The networks of all sites."""

    def __init__(self, reach: Callable) -> None:
        self._reach = reach
        self.enforces_policies = self.connects_pods = self.serves_views = True

    @contextlib.asynccontextmanager
    async def pod_command(self, client: ApiClient, key: Key, _: str, argv: Sequence[str]) -> AsyncIterator[_Output]:
        pod = await client.get(PODS, key.name, namespace=key.namespace)
        await self._reach(pod["spec"]["nodeName"])
        if argv[0] == "cat":
            searches = f"{key.namespace}.svc.cluster.local svc.cluster.local cluster.local"
            yield _Output(f"search {searches}\nnameserver {CLUSTER_DNS_ADDRESS}\noptions ndots:5\n")
        elif argv[0] == "nslookup":
            address = (await client.get(SERVICES, SERVICE, namespace=key.namespace))["spec"]["clusterIP"]
            yield _Output(f"Server: {argv[-1]}\n" + f"Name: {argv[-2]}\nAddress: {address}\n" * self.serves_views)
        else:
            yield _Output(GREETING * await self._connects(client, pod, argv[-1]))

    async def _connects(self, client: ApiClient, source: Object, address: str) -> bool:
        namespace = source["metadata"]["namespace"]
        target = next(pod for pod in await list_all(client, PODS, namespace) if address_of(pod) == address)
        policy = next(
            each
            for each in await list_all(client, NETWORK_POLICIES, namespace)
            if name_of(each) in ("drill", parts.NAME)
        )
        is_allowed = selector_of(policy["spec"]["egress"][0]["to"][0]["podSelector"]).matches(labels_of(target))
        return address == address_of(source) or (self.connects_pods and (is_allowed or not self.enforces_policies))
