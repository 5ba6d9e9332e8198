"""What a user of automatic HTTPS does and sees, in a cluster or a federation."""

from dataclasses import dataclass

from cluster.acme.conditions import condition_in
from cluster.acme.order_store import read_secret
from cluster.acme.tls_secrets import RENEWAL_TIME, entry_of
from cluster.api import resources
from cluster.api.acme.kinds import UP_TO_DATE, certificates_in, issuers_in
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from tests.gateway_api import definitions, undescribed
from tests.waiting import until_passes


@dataclass(frozen=True, slots=True)
class User:
    """Names are NAMESPACE/NAME."""

    client: ApiClient
    group: str = ""

    async def apply(self, *objects: Object) -> None:
        custom = {"Gateway": GATEWAYS, "CertificateIssuer": issuers_in(self.group)}
        for obj in objects:
            kind = custom.get(obj["kind"]) or resources.by_kind(obj["apiVersion"], obj["kind"])
            await until_passes(lambda k=kind, o=obj: self.client.apply(k, o, field_manager="user"), "a served kind")

    async def add_namespaces(self, *names: str) -> None:
        await self.apply(*({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in names))

    async def define(self, *kinds: Resource) -> None:
        names = {kind.qualified for kind in kinds}
        await self.apply(*(undescribed(crd) for crd in definitions() if crd["metadata"]["name"] in names))

    async def sees(self, name: str, reason: str, message: str = "") -> Object:
        """Wait for this state of a ManagedCertificate, and return the object."""
        namespace, name = name.split("/")

        async def check() -> Object:
            certificate = await self.client.get(certificates_in(self.group), name, namespace=namespace)
            state = condition_in(certificate, UP_TO_DATE)
            assert state["reason"] == reason, state
            assert message in state["message"], state
            return certificate

        return await until_passes(check, f"{name} is {reason}")

    async def chain(self, name: str) -> bytes:
        return entry_of(await read_secret(self.client, Key(*name.split("/"))) or {}, "tls.crt")

    async def renew(self, name: str) -> bytes:
        """Request a renewal, and return the new chain."""
        previous, key = await self.chain(name), Key(*name.split("/"))
        change = {"metadata": {"annotations": {RENEWAL_TIME: None}}}
        await self.client.patch(resources.SECRETS, key.name, change, namespace=key.namespace)
        return await self.next_chain(name, previous)

    async def next_chain(self, name: str, previous: bytes) -> bytes:
        async def changed() -> bytes:
            return chain if (chain := await self.chain(name)) != previous else b""

        return await until_passes(changed, f"a new certificate in {name}")

    async def sees_event(self, kind: str, name: str, reason: str) -> None:
        namespace, name = name.split("/")
        fields = f"involvedObject.kind={kind},involvedObject.name={name},reason={reason}"

        async def events() -> list[Object]:
            return (await self.client.list(resources.EVENTS, namespace=namespace, field_selector=fields))["items"]

        await until_passes(events, f"the Event {reason}")
