"""
Watch the ConfigMap kube-system/kube-dns and apply changes immediately on every node.

An invalid ConfigMap leaves the previous settings in place. Federated names need the cluster's zone and region, which
are read from Node labels, as in kube-dns.
"""

import asyncio
import logging

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.dns.federations import ConfigError, NameSettings, read_config_map, stub_zones
from cluster.dns.routes import Routes
from cluster.dns.zone import Zone
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

NAMESPACE, NAME = "kube-system", "kube-dns"
REFRESH_INTERVAL = 300.0  # seconds
RETRY_INTERVAL = 10.0  # seconds, while no Node has topology labels
ZONE_LABELS = ("topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone")
REGION_LABELS = ("topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region")
MAX_NODES = 100


class LiveSettings:
    """Applies the ConfigMap on top of `base`, the settings from the flags."""

    def __init__(self, client: ApiClient, zone: Zone, routes: Routes, base: NameSettings) -> None:
        self._client = client
        self._zone = zone
        self._routes = routes
        self._base = base
        self._wanted = asyncio.Event()
        self._informer = Informer(
            client, resources.CONFIG_MAPS, namespace=NAMESPACE, field_selector=f"metadata.name={NAME}"
        )
        self._informer.add_handler(
            self._on_config_map_change, lambda _, new: self._on_config_map_change(new), lambda _: self._apply(base)
        )
        self._apply(base)

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._informer.run())
            tasks.create_task(self._locate())

    async def wait_synced(self) -> None:
        await self._informer.wait_synced()

    def _on_config_map_change(self, config_map: Object) -> None:
        try:
            settings = read_config_map(config_map.get("data") or {})
        except ConfigError as error:
            log.error("ConfigMap %s/%s is invalid, keeping the previous settings: %s", NAMESPACE, NAME, error)
            return
        self._apply(settings.over(self._base))

    def _apply(self, settings: NameSettings) -> None:
        self._routes.set_zones(stub_zones(settings), settings.upstream)
        self._zone.set_federations(settings.federations)
        if settings.federations:
            self._wanted.set()
        else:
            self._wanted.clear()

    async def _locate(self) -> None:
        while True:
            await self._wanted.wait()
            zone_and_region = ("", "")
            try:
                nodes = await self._client.list(resources.NODES, limit=MAX_NODES, metadata_only=True)
                zone_and_region = location(nodes.get("items") or ())
            except ApiError as error:
                log.warning("cannot read the cluster's zone and region, retrying: %s", error)
            if any(zone_and_region):
                self._zone.set_location(*zone_and_region)
            await asyncio.sleep(REFRESH_INTERVAL if any(zone_and_region) else RETRY_INTERVAL)


def location(nodes: "list[Object] | tuple[Object, ...]") -> tuple[str, str]:
    """Return (zone, region) of the first Node with both labels, else of the first with one, else empty strings."""
    best = ("", "")
    for node in nodes:
        labels = node["metadata"].get("labels") or {}
        zone, region = (
            next((labels[name] for name in names if labels.get(name)), "") for names in (ZONE_LABELS, REGION_LABELS)
        )
        if zone and region:
            return zone, region
        best = best if any(best) else (zone, region)
    return best
