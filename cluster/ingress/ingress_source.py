"""Provide the cluster's Ingresses as a source of routes. The leader also writes their status and Events."""

import base64
import contextlib
import logging
from collections.abc import Callable, Iterable
from functools import partial

from cluster.api import resources
from cluster.api.ingress_classes import is_managed_ingress
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.ingress.annotations import NGINX
from cluster.ingress.certificates import certificate_in
from cluster.ingress.ingresses import ParsedIngress, merge_ingresses, read_ingress
from cluster.ingress.merging import Note
from cluster.ingress.routes import Certificate, Traffic
from cluster.ingress.writes import write_all
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import NotFound

log = logging.getLogger(__name__)

INGRESSES = resources.named("ingresses.networking.k8s.io")
CLASSES = resources.named("ingressclasses.networking.k8s.io")


class IngressSource:
    """
    Args:
        secret: Returns a Secret, or None if it does not exist.
        ports: The HTTP and HTTPS ports.
        changed: Called when `traffic` may have changed.
    """

    def __init__(
        self,
        client: ApiClient,
        events: EventRecorder,
        secret: Callable[[Key], Object | None],
        own_certificate: Callable[[], Certificate],
        ports: tuple[int, int],
        changed: Callable[[], None],
    ) -> None:
        self._client, self._events, self._secret = client, events, secret
        self._own_certificate, self._ports = own_certificate, ports
        self.ingresses = Informer(client, INGRESSES)
        self.classes = Informer(client, CLASSES)
        self._read: dict[Key, tuple[str, ParsedIngress]] = {}
        self._pem: dict[Key, tuple[str, str]] = {}
        self._reported: set[Note] = set()

        def on_change(_: Object) -> None:
            changed()

        def on_update(old: Object, new: Object) -> None:
            if _routing_fields(old) != _routing_fields(new):  # ignore status updates
                changed()

        for informer in (self.ingresses, self.classes):
            informer.add_handler(on_change, on_update, on_change)

    def managed(self) -> list[Object]:
        classes = {each["metadata"]["name"]: each for each in self.classes.list()}
        return [each for each in self.ingresses.list() if is_managed_ingress(each, classes)]

    def traffic(self) -> tuple[Traffic, list[Note]]:
        read = {key_of(each): self._read_one(each) for each in self.managed()}
        self._read = read
        named = {entry.secret for _, found in read.values() for entry in found.tls}
        self._pem = {key: known for key, known in self._pem.items() if key in named}
        return merge_ingresses(
            (found for _, found in read.values()), self._certificate, self._own_certificate(), self._ports
        )

    def _read_one(self, ingress: Object) -> tuple[str, ParsedIngress]:
        version = str(ingress["metadata"].get("resourceVersion"))
        known = self._read.get(key_of(ingress))
        if known is not None and known[0] == version and not _uses_auth_secret(ingress):
            return known
        return version, read_ingress(ingress, lambda name: self._content(key_of(ingress).namespace, name))

    def _content(self, namespace: str, name: str) -> dict[str, bytes]:
        """Return the data of a Secret. `name` may include a namespace; any but the Ingress's own gives no data."""
        location, _, name = name.rpartition("/")
        if location not in ("", namespace):
            return {}
        data = (self._secret(Key(namespace, name)) or {}).get("data") or {}
        return {key: base64.b64decode(value) for key, value in data.items()}

    def _certificate(self, key: Key) -> str:
        secret = self._secret(key)
        version = str(((secret or {}).get("metadata") or {}).get("resourceVersion"))
        if key not in self._pem or self._pem[key][0] != version:
            self._pem[key] = (version, certificate_in(secret))
        return self._pem[key][1]

    # --- leader only ---

    def record_events(self, notes: Iterable[Note]) -> None:
        """Record a Warning Event for each new problem with an Ingress."""
        notes = set(notes)
        for note in sorted(notes - self._reported, key=lambda note: (note.owner, note.reason, note.message)):
            ingress = self.ingresses.get(Key(note.owner.namespace, note.owner.name))
            if ingress is not None and note.owner.kind == "Ingress":
                self._events.record(ingress, "Warning", note.reason, note.message)
        self._reported = notes

    async def write_statuses(self, addresses: list[Object]) -> None:
        """Attempt all status updates, then raise the first ApiError."""
        managed = {key_of(each) for each in self.managed()}

        async def write(ingress: Object, wanted: list[Object] | None) -> None:
            key, change = key_of(ingress), {"status": {"loadBalancer": {"ingress": wanted}}}
            with contextlib.suppress(NotFound):
                await self._client.patch(INGRESSES, key.name, change, namespace=key.namespace, subresource="status")

        writes = []
        for ingress in self.ingresses.list():
            have = ((ingress.get("status") or {}).get("loadBalancer") or {}).get("ingress") or []
            if key_of(ingress) in managed:
                if have != addresses:
                    writes.append(partial(write, ingress, addresses or None))
            elif have and have == addresses:  # any other status belongs to another controller
                writes.append(partial(write, ingress, None))
        await write_all(writes)


def _uses_auth_secret(ingress: Object) -> bool:
    """Return whether the Ingress uses an authentication Secret, which can change independently of it."""
    annotations = ingress["metadata"].get("annotations") or {}
    return f"{NGINX}auth-secret" in annotations or f"{NGINX}auth-tls-secret" in annotations


def _routing_fields(ingress: Object) -> tuple[object, object]:
    return ingress.get("spec"), ingress["metadata"].get("annotations")
