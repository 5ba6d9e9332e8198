"""
Write a Pod's assumed volume bindings, and wait for the binder and provisioners to complete them.

Waits are driven by watch events, not by polling.
Source: kube-scheduler, plugins/volumebinding (BindPodVolumes).
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager

from cluster.api import resources
from cluster.api.storage.annotations import BOUND_BY_CONTROLLER, SELECTED_NODE
from cluster.api.storage.claims import annotation, is_fully_bound
from cluster.api.storage.matching import is_claimed_by, volume_reaches_node
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, key_of
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.claims import Lookup
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.volumes.free_volumes import AssumedBinding, reference

CLAIMS = resources.named("persistentvolumeclaims")
VOLUMES = resources.named("persistentvolumes")


class NotBound(Exception):
    """The Pod's volumes could not be bound on the selected Node. The message is upstream's."""


class VolumeBinder:
    def __init__(self, client: ApiClient, claim: Lookup, volume: Lookup) -> None:
        self._client, self._claim, self._volume = client, claim, volume
        self._waiting: defaultdict[Key | str, set[asyncio.Event]] = defaultdict(set)
        """Waiting bindings, by claim key and by Pod UID."""

    def changed(self, key: Key | str) -> None:
        """Wake the bindings that wait for a claim, or for the Pod with this UID."""
        for event in self._waiting.get(key, ()):
            event.set()

    async def bind(
        self,
        pod: PodInfo,
        node: NodeInfo,
        promises: Sequence[AssumedBinding],
        *,
        is_wanted: Callable[[], bool],
        slot: AbstractAsyncContextManager[object],
        seconds: float,
    ) -> None:
        """
        Return once all assumed bindings are complete.

        Args:
            is_wanted: returns whether the Pod is still pending.
            slot: held while writing.
            seconds: the timeout.

        Raises:
            NotBound: A binding failed, was reverted, or timed out.
            ApiError: A write failed; Conflict if the object changed concurrently.
        """
        event = asyncio.Event()
        keys: list[Key | str] = [pod.uid, *(key_of(promise.claim) for promise in promises)]
        for key in keys:
            self._waiting[key].add(event)
        try:
            async with asyncio.timeout(seconds):
                for promise in promises:
                    await self._write(promise, slot)
                while not all(self._is_bound(promise, node) for promise in promises):
                    if not is_wanted():
                        raise NotBound("pod does not exist any more")
                    await event.wait()
                    event.clear()
        except TimeoutError as error:
            raise NotBound("binding volumes: context deadline exceeded") from error
        finally:
            for key in keys:
                self._waiting[key].discard(event)
                if not self._waiting[key]:
                    del self._waiting[key]

    async def _write(self, promise: AssumedBinding, slot: AbstractAsyncContextManager[object]) -> None:
        """Write an assumed binding, unless another Pod that shares it already did."""
        if promise.written:
            return
        promise.written = True
        claim, volume = promise.claim, promise.volume
        try:
            async with slot:
                if volume is not None:
                    response = await self._client.patch(
                        VOLUMES, volume["metadata"]["name"], _claim_ref_patch(volume, claim)
                    )
                else:
                    # No resourceVersion precondition: an unsuitable volume is detected later.
                    annotations = {SELECTED_NODE: promise.node_name}
                    patch = {"metadata": {"uid": claim["metadata"]["uid"], "annotations": annotations}}
                    key = key_of(claim)
                    response = await self._client.patch(CLAIMS, key.name, patch, namespace=key.namespace)
        except BaseException as error:  # including timeouts: other Pods are waiting for this write
            promise.fault = str(error) or "the write timed out"
            self.changed(key_of(claim))
            raise
        promise.version = int(response["metadata"]["resourceVersion"])
        self.changed(key_of(claim))

    def _is_bound(self, promise: AssumedBinding, node: NodeInfo) -> bool:
        """Return whether the claim is bound as assumed. Raises NotBound if it never will be."""
        if promise.fault:
            raise NotBound(f"binding volumes: {promise.fault}")
        if not promise.version:
            return False
        claim = self._claim(key_of(promise.claim))
        if claim is None or claim["metadata"]["uid"] != promise.claim["metadata"]["uid"]:
            raise NotBound(f'binding volumes: persistentvolumeclaim "{promise.claim["metadata"]["name"]}" not found')
        name = promise.volume["metadata"]["name"] if promise.volume is not None else claim["spec"].get("volumeName")
        volume = self._volume(Key("", name)) if name else None
        if promise.volume is not None:
            if volume is None:
                raise NotBound(f'binding volumes: failed to check binding: persistentvolume "{name}" not found')
            if _version(volume) < promise.version:
                return False
            if not is_claimed_by(volume, claim) or not volume["spec"]["claimRef"].get("uid"):
                raise NotBound(f'binding volumes: ClaimRef got reset for pv "{name}"')
        elif _version(claim) < promise.version:
            return False
        elif annotation(claim, SELECTED_NODE) != promise.node_name:
            raise NotBound(f'binding volumes: provisioning failed for PVC "{claim["metadata"]["name"]}"')
        if volume is None:
            return False
        if not volume_reaches_node(volume, node.labels):
            text = f'pv "{name}" node affinity doesn\'t match node "{node.name}": no matching NodeSelectorTerms'
            raise NotBound(f"binding volumes: {text}")
        return is_fully_bound(claim)


def _version(obj: Object) -> int:
    return int(obj["metadata"]["resourceVersion"])


def _claim_ref_patch(volume: Object, claim: Object) -> Object:
    """Return the patch that binds a volume. A volume pre-bound by its user is not marked bound-by-controller."""
    chosen = {} if is_claimed_by(volume, claim) else {"annotations": {BOUND_BY_CONTROLLER: "yes"}}
    unchanged = {name: volume["metadata"][name] for name in ("uid", "resourceVersion")}
    return {"metadata": {**unchanged, **chosen}, "spec": {"claimRef": reference(claim)}}
