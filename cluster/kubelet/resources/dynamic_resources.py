"""
Dynamic Resource Allocation: call DRA drivers to prepare and unprepare the devices of ResourceClaims.

A claim is prepared before its pod starts and unprepared when its last pod has terminated. The state survives restarts.
Source: upstream pkg/kubelet/cm/dra.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import orjson
from google.protobuf.message import DecodeError

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.kubelet.generated import dra_pb2 as api
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.resources.device_health import UNKNOWN, DriverHealth
from cluster.kubelet.resources.plugin_registry import PluginRefused
from cluster.kubelet.resources.resource_claims import (
    DevicesMissing,
    PreparedClaim,
    PreparedDevice,
    cdi_devices,
    claim_names,
    drivers_of,
    used_devices,
)
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.net.grpc.channel import Channel
from cluster.net.grpc.errors import GrpcError, rpc_error
from cluster.process.atomic_file import write_atomically
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

RESOURCE_CLAIMS = resources.named("resourceclaims.resource.k8s.io")
RESOURCE_SLICES = resources.named("resourceslices.resource.k8s.io")
CALL_SECONDS = 45.0
ABSENCE_SECONDS = 30.0
"""How long a driver may be unregistered, as during an update, before its ResourceSlices are deleted."""
RECONCILE_SECONDS = 60.0
_SERVICES = ("v1.DRAPlugin", "v1beta1.DRAPlugin")


class Driver:
    def __init__(
        self, name: str, endpoint: str, service: str, services: Sequence[str], on_health: Callable[[], None]
    ) -> None:
        self.name, self.endpoint = name, endpoint
        self._service = f"/k8s.io.kubelet.pkg.apis.dra.{service}/"
        self._channel = Channel(f"unix://{endpoint}")
        self.health = DriverHealth(on_health)
        self._watching = asyncio.create_task(self.health.watch(self._channel, services), name=f"health of {name}")

    async def call(self, method: str, claims: Iterable[PreparedClaim], response: Any) -> Any:
        """Call the driver for these claims. Raises DevicesMissing, also if a claim failed or was skipped."""
        requested = {claim.uid: claim for claim in claims}
        wanted = [api.Claim(namespace=c.namespace, uid=c.uid, name=c.name) for c in requested.values()]
        request = api.ClaimsRequest(claims=wanted).SerializeToString()
        try:
            reported = response.FromString(await self._channel.unary(self._service + method, request, CALL_SECONDS))
        except GrpcError as error:
            raise DevicesMissing(f"{method}: {rpc_error(error.code, error.details)}") from error
        except DecodeError as error:
            raise DevicesMissing(f"{method}: {error}") from error
        for uid, result in reported.claims.items():
            if result.error:
                name = requested[uid].name if uid in requested else uid
                raise DevicesMissing(f"{method} failed for ResourceClaim {name}: {result.error}")
        if skipped := requested.keys() - reported.claims.keys():
            raise DevicesMissing(f"{method} skipped {len(skipped)} ResourceClaims")
        return reported

    async def close(self) -> None:
        self._watching.cancel()
        await asyncio.gather(self._watching, return_exceptions=True)
        await self._channel.close()


class DynamicResources:
    def __init__(
        self, client: ApiClient | None, node_name: str, state: Path, active: Callable[[], Collection[str] | None]
    ) -> None:
        """`state` is the checkpoint file. `active` returns the non-terminal pods' UIDs, or None until all are known."""
        self._client, self._node, self._state, self._active = client, node_name, state, active
        self._drivers: dict[str, list[Driver]] = {}
        self._claims: dict[tuple[str, str], PreparedClaim] = {}
        self._lock = asyncio.Lock()
        self._withdrawals: dict[str, asyncio.Task[None]] = {}
        self.on_health_change: Callable[[Iterable[str]], None] = lambda _: None
        """Called with the UIDs of the pods that may be affected."""
        self._load()

    # --- driver registration ---

    async def register(self, name: str, endpoint: str, versions: Sequence[str]) -> None:
        service = next((version for version in versions if version in _SERVICES), None)
        if service is None:
            known = ", ".join(_SERVICES)
            raise PluginRefused(f"none of the services of DRA driver {name} ({list(versions)}) is one of {known}")
        self._drivers.setdefault(name, []).append(Driver(name, endpoint, service, versions, self._health_changed))
        if waiting := self._withdrawals.pop(name, None):
            waiting.cancel()
        log.info("DRA driver %s is registered at %s", name, endpoint)

    async def deregister(self, name: str, endpoint: str) -> None:
        for driver in [d for d in self._drivers.get(name, ()) if d.endpoint == endpoint]:
            self._drivers[name].remove(driver)
            await driver.close()
        if not self._drivers.get(name):
            self._drivers.pop(name, None)
            self._withdrawals[name] = asyncio.create_task(self._withdraw_later(name), name=f"devices of {name}")

    async def _withdraw_later(self, driver: str) -> None:
        await asyncio.sleep(ABSENCE_SECONDS)
        await self._withdraw(driver)

    async def _withdraw(self, driver: str = "") -> None:
        """Delete the ResourceSlices of one driver, or of all, so that no pod is scheduled for them. Retries."""
        backoff = Backoff(1, 300)
        while self._client is not None:
            selector = f"spec.nodeName={self._node}" + (f",spec.driver={driver}" if driver else "")
            try:
                await self._client.delete_collection(RESOURCE_SLICES, field_selector=selector)
                return
            except NotFound:
                return
            except ApiError as error:
                log.debug("cannot delete this node's ResourceSlices, retrying: %s", error)
            await asyncio.sleep(backoff.fail())

    def _driver(self, name: str) -> Driver:
        if not self._drivers.get(name):
            raise DevicesMissing(f"DRA driver {name} is not registered")
        return self._drivers[name][-1]

    # --- running -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run until cancelled."""
        withdrawing = asyncio.create_task(self._withdraw(), name="devices of earlier drivers")
        try:
            while True:
                await asyncio.sleep(RECONCILE_SECONDS)
                active = self._active()
                for uid in {uid for claim in self._claims.values() for uid in claim.pods}:
                    if active is not None and uid not in active:
                        await self._release_quietly(uid)
        finally:
            for task in (withdrawing, *self._withdrawals.values()):
                task.cancel()
            for driver in [driver for drivers in self._drivers.values() for driver in drivers]:
                await driver.close()

    async def _release_quietly(self, uid: str) -> None:
        try:
            await self.release(uid)
        except (DevicesMissing, OSError) as error:
            log.warning("cannot unprepare the devices of pod %s, will retry: %s", uid, error)

    async def prepare(self, pod: Object) -> None:
        """Prepare all claims of the pod. Raises DevicesMissing, ApiError or OSError."""
        to_prepare: list[tuple[Object, set[str]]] = []
        for requested in claim_names(pod):
            obj = await self._read(pod["metadata"]["namespace"], requested.name)
            drivers = drivers_of(pod, obj, requested)
            for name in drivers:
                self._driver(name)
            to_prepare.append((obj or {}, drivers))
        if not to_prepare:
            return
        async with self._lock:
            claims = [self._track(obj, drivers, uid_of(pod)) for obj, drivers in to_prepare]
            await asyncio.to_thread(self._save)  # first, so that a partial preparation can be undone
            waiting = [claim for claim in claims if not claim.is_prepared]
            devices: dict[str, list[PreparedDevice]] = {claim.uid: [] for claim in waiting}
            for name in sorted({name for claim in waiting for name in claim.drivers}):
                driver_claims = [claim for claim in waiting if name in claim.drivers]
                reported = await self._driver(name).call("NodePrepareResources", driver_claims, api.PrepareResponse)
                for claim in driver_claims:
                    devices[claim.uid] += [
                        PreparedDevice(
                            tuple(d.request_names), tuple(d.cdi_device_ids), name, d.pool_name, d.device_name
                        )
                        for d in reported.claims[claim.uid].devices
                    ]
            for claim in waiting:
                claim.devices, claim.is_prepared = devices[claim.uid], True
            await asyncio.to_thread(self._save)

    async def _read(self, namespace: str, name: str) -> Object | None:
        if self._client is None:
            return None
        return await get_or_none(self._client, RESOURCE_CLAIMS, name, namespace)

    def _track(self, claim: Object, drivers: set[str], pod: str) -> PreparedClaim:
        metadata = claim["metadata"]
        key = (metadata["namespace"], metadata["name"])
        known = self._claims.get(key)
        if known is None:
            known = self._claims[key] = PreparedClaim(*key, metadata["uid"], drivers, set())
        if known.uid != metadata["uid"]:
            text = f"old ResourceClaim with same name {key[1]} and different UID {known.uid} still exists"
            raise DevicesMissing(f"{text} (previous pod force-deleted?!)")
        known.pods.add(pod)
        return known

    def given(self, pod: Object, container: Object) -> tuple[str, ...]:
        """Return the CDI devices for a container of a prepared pod. Raises DevicesMissing."""
        claims = [claim for claim in self._claims.values() if uid_of(pod) in claim.pods]
        return cdi_devices(container, pod, claims)

    def prepared_for(self, pod: Object, container: Object) -> list[tuple[PreparedClaim, list[PreparedDevice]]]:
        """Return the container's claims and devices, or nothing while the pod's claims are not prepared."""
        return [(claim, devices) for _, claim, devices in self._used(pod, container)]

    def health(self, pod: Object, container: Object) -> Iterator[tuple[str, Object]]:
        """Yield the resource name and the health of each device of a container."""
        for name, _, devices in self._used(pod, container) if self._claims else ():
            for device in devices:
                drivers = self._drivers.get(device.driver)
                report = drivers[-1].health.of(device.pool, device.name) if drivers else UNKNOWN
                identifier = device.cdi[0] if device.cdi else f"{device.driver}/{device.pool}/{device.name}"
                yield name, {"resourceID": identifier, **report}

    def _health_changed(self) -> None:
        self.on_health_change({uid for claim in self._claims.values() for uid in claim.pods})

    def _used(self, pod: Object, container: Object) -> list[tuple[str, PreparedClaim, list[PreparedDevice]]]:
        claims = [claim for claim in self._claims.values() if uid_of(pod) in claim.pods]
        try:
            return list(used_devices(container, pod, claims))
        except DevicesMissing:
            return []

    async def release(self, uid: str) -> None:
        """Release a terminated pod's claims, unpreparing those no other pod uses. Raises DevicesMissing or OSError."""
        if not any(uid in claim.pods for claim in self._claims.values()):
            return
        async with self._lock:
            claims = [claim for claim in self._claims.values() if uid in claim.pods]
            unused = [claim for claim in claims if claim.pods == {uid}]
            for name in sorted({name for claim in unused for name in claim.drivers}):
                driver_claims = [claim for claim in unused if name in claim.drivers]
                await self._driver(name).call("NodeUnprepareResources", driver_claims, api.UnprepareResponse)
            for claim in claims:
                claim.pods.discard(uid)
            for claim in unused:
                del self._claims[claim.namespace, claim.name]
            await asyncio.to_thread(self._save)

    # --- checkpoint ---

    def _load(self) -> None:
        """
        Load the checkpoint. Blocking. An unreadable file only logs a warning, because claims can be prepared again.
        """
        try:
            rows = orjson.loads(self._state.read_bytes())["claims"]
            claims = [
                PreparedClaim(
                    row["namespace"], row["name"], row["uid"], set(row["drivers"]), set(row["pods"]),
                    [PreparedDevice(d["requests"], d["cdi"], *d.get("id", ())) for d in row["devices"]],
                    row["prepared"],
                )
                for row in rows
            ]  # fmt: skip
            self._claims = {(claim.namespace, claim.name): claim for claim in claims}
        except FileNotFoundError:
            return
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning("cannot load the ResourceClaim checkpoint: %s: %s", self._state, error)

    def _save(self) -> None:
        """Write the checkpoint. Blocking. Raises OSError."""
        rows = [
            {"namespace": c.namespace, "name": c.name, "uid": c.uid, "drivers": sorted(c.drivers),
             "pods": sorted(c.pods), "prepared": c.is_prepared,
             "devices": [{"requests": list(d.requests), "cdi": list(d.cdi), "id": [d.driver, d.pool, d.name]}
                         for d in c.devices]}
            for c in self._claims.values()
        ]  # fmt: skip
        write_atomically(self._state, orjson.dumps({"claims": rows}))
