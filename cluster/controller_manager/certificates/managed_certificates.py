"""Automatic HTTPS in a cluster. It adds its kinds and its watches only once the built-in ingress is enabled."""

import asyncio
import logging

from cluster.acme.controller import CertificateController
from cluster.acme.sources import Sources, on_any_change
from cluster.api import resources
from cluster.api.acme.http_challenges import CONFIG_MAP
from cluster.api.acme.kinds import CLUSTER_GROUP, certificate_definitions
from cluster.api.gateway_api.kinds import GATEWAY_CLASSES
from cluster.api.ingress_names import HOST_RESERVATIONS, SERVICE
from cluster.controller_manager.certificates.http_solver import HttpSolver
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")
RETRY_DELAY = 5.0  # seconds


class ManagedCertificateController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._has_ingress = asyncio.Event()
        self._sources = Sources(context.client, GATEWAY_CLASSES)
        self._solver = HttpSolver(context, self._sources)
        self._controller = CertificateController(
            context.client,
            self._sources,
            self._solver,
            group=CLUSTER_GROUP,
            namespace=SERVICE.namespace,
            events=context.events("managed-certificate-controller"),
        )
        context.informers.of(resources.SERVICES).add_handler(self._service_added)
        on_any_change(self._solver.config_maps, self._config_map_changed)

    def _service_added(self, service: Object) -> None:
        if key_of(service) == SERVICE:
            self._has_ingress.set()

    def _config_map_changed(self, config_map: Object) -> None:
        if key_of(config_map) == CONFIG_MAP:
            self._controller.publish_again()
        elif key_of(config_map) == HOST_RESERVATIONS:
            self._sources.changed.set()

    async def run(self) -> None:
        await self._has_ingress.wait()
        await self._define_kinds()
        await self._controller.run([self._solver.classes])

    async def _define_kinds(self) -> None:
        while True:
            try:
                for definition in certificate_definitions(CLUSTER_GROUP):
                    await self._client.apply(DEFINITIONS, definition, field_manager="managed-certificates")
                return
            except ApiError as error:
                log.warning("cannot define the kinds of automatic HTTPS, retrying: %s", error)
                await asyncio.sleep(RETRY_DELAY)
