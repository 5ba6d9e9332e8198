"""Reports the state of each certificate in a ManagedCertificate and in Events."""

import contextlib
import math
from dataclasses import dataclass

from cluster.acme.conditions import condition_in, next_condition
from cluster.acme.requests import MAX_HOSTS, Request
from cluster.acme.tls_secrets import Issued, time_text
from cluster.api.acme.kinds import ISSUED, READY, UP_TO_DATE, certificates_in, event_type
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import AlreadyExists, NotFound


@dataclass(frozen=True, slots=True)
class Outcome:
    reason: str
    message: str
    again: float = math.inf
    """The Unix time at which to continue."""


def valid_until(issued: Issued) -> str:
    return f"the certificate is valid until {time_text(issued.expires)}"


class Reports:
    """The caller runs `informer`. A federation has no `events`; it derives them from the ManagedCertificates."""

    def __init__(self, client: ApiClient, group: str, events: EventRecorder | None) -> None:
        self._client, self._events, self._resource = client, events, certificates_in(group)
        self.informer = Informer(client, self._resource)

    async def write(self, request: Request, issued: Issued | None, outcome: Outcome) -> None:
        previous = self.informer.get(request.secret)
        metadata = previous["metadata"] if previous else request.secret._asdict()
        report = {
            "apiVersion": self._resource.api_version,
            "kind": self._resource.kind,
            "metadata": {**metadata, "ownerReferences": [_reference(user) for user in request.users]},
            "status": _status(previous, request, issued, outcome, unix_time()),
        }
        if report == previous:
            return
        try:
            await (self._client.update if previous else self._client.create)(self._resource, report)
        except AlreadyExists:
            return  # the informer's event causes another reconcile
        before, after = condition_in(previous, UP_TO_DATE), condition_in(report, UP_TO_DATE)
        if self._events is not None and before != after:
            message = f"Secret {request.secret.name}: {after['message']}"
            for user in request.users:
                self._events.record(user, event_type(outcome.reason), f"Certificate{outcome.reason}", message)

    async def delete(self, key: Key) -> None:
        if self.informer.get(key) is not None:
            with contextlib.suppress(NotFound):
                await self._client.delete(self._resource, key.name, namespace=key.namespace)


def _reference(user: Object) -> Object:
    metadata = user["metadata"]
    return {"apiVersion": user["apiVersion"], "kind": user["kind"], "name": metadata["name"], "uid": metadata["uid"]}


def _status(previous: Object | None, request: Request, issued: Issued | None, outcome: Outcome, now: float) -> Object:
    status: Object = {"issuer": request.issuer, "hosts": list(request.hosts[:MAX_HOSTS])}
    ready = next_condition(previous, READY, False, outcome.reason, outcome.message, now)
    if issued is not None:
        status |= {"notAfter": time_text(issued.expires), "renewalTime": time_text(issued.renews)}
        if issued.serves(request.hosts, now):
            ready = next_condition(previous, READY, True, ISSUED, valid_until(issued), now)
    up_to_date = next_condition(previous, UP_TO_DATE, outcome.reason == ISSUED, outcome.reason, outcome.message, now)
    return {**status, "conditions": [ready, up_to_date]}
