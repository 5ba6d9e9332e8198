"""
Publish the ConfigMap `kube-root-ca.crt` in every Namespace, so that Pods can verify the API server.

During CA rotation the file contains both CAs, and every ConfigMap is updated within seconds.

Source: kube-controller-manager, pkg/controller/certificates/rootcacertpublisher.
"""

import asyncio
import logging
from pathlib import Path

from cluster import text_file
from cluster.api import resources
from cluster.client.controller import Controller, is_being_emptied
from cluster.controller_manager.context import Context, enqueue_all
from cluster.machinery.objects import Key, Object, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound

log = logging.getLogger(__name__)

NAME = "kube-root-ca.crt"
CHECK_INTERVAL = 5.0
"""Seconds between reads of the CA file."""
DESCRIPTION = (
    "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as "
    "the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of "
    "Kubernetes clusters."
)


class RootCaPublisher:
    """Publishes the root CA. Raises OSError or UnicodeDecodeError if the CA file is unreadable at startup."""

    def __init__(self, context: Context) -> None:
        self._client = context.client
        file = context.settings.root_ca_file
        assert file is not None  # noqa: S101 - the catalogue leaves the controller out without one
        self._file: Path = file
        self._data = {"ca.crt": text_file.read(file)}
        self._namespaces = context.informers.of(resources.NAMESPACES)
        self._maps = context.informers.of(resources.CONFIG_MAPS)
        self.controller = Controller("root-ca-cert-publisher", self.reconcile, workers=2)
        enqueue_all(self.controller, self._namespaces)
        self._maps.add_handler(None, lambda _, new: self._on_config_map_change(new), self._on_config_map_change)

    def _on_config_map_change(self, config_map: Object) -> None:
        namespace, name = key_of(config_map)
        if name == NAME:
            self.controller.queue.add(Key("", namespace))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.controller.run())
            tasks.create_task(self._follow_file())

    async def _follow_file(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL)
            try:
                data = {"ca.crt": text_file.read(self._file)}
            except (OSError, UnicodeDecodeError) as error:
                log.warning("cannot read the root CA, keeping the previous one: %s", error)
                continue
            if not data["ca.crt"].strip():
                log.warning("the root CA file %s is empty, keeping the previous CA", self._file)
            elif data != self._data:
                self._data = data
                for namespace in self._namespaces.list():
                    self.controller.queue.add(key_of(namespace))

    async def reconcile(self, key: Key) -> None:
        namespace = self._namespaces.get(key)
        if namespace is None or is_being_deleted(namespace):
            return
        current = self._maps.get(Key(key.name, NAME))
        try:
            if current is None:
                await self._client.create(
                    resources.CONFIG_MAPS,
                    {
                        "apiVersion": "v1",
                        "kind": "ConfigMap",
                        "metadata": {
                            "name": NAME,
                            "namespace": key.name,
                            "annotations": {"kubernetes.io/description": DESCRIPTION},
                        },
                        "data": self._data,
                    },
                )
            elif current.get("data") != self._data:
                changed = copy_object(current)
                changed["data"] = self._data
                await self._client.update(resources.CONFIG_MAPS, changed)
        except (AlreadyExists, NotFound):
            return
        except ApiError as error:
            if not is_being_emptied(error):
                raise
