"""Sends the Secrets of a single Pod to its member. The Pod is not stored, so the placement controller cannot see it."""

import contextlib

from cluster.api.resources import SECRETS
from cluster.apiserver.requests import ObjectReader, ObjectWriter
from cluster.machinery.objects import Object, annotations_of, copy_object
from cluster.machinery.status_errors import Conflict, NotFound, ServiceUnavailable
from cluster.waiting import Wait
from federation.api.refs import Ref, placement_key
from federation.api.resources import PLACEMENTS
from federation.placement.dependencies import dependencies_of
from federation.placement.not_propagated import is_propagated
from federation.placement.reports import reports_of
from federation.placement.secret_uses import NEEDED_IN, SECRET, needed_in

_DONE = ("Applied", "Conflict", "Failed")


async def send_secrets(reader: ObjectReader, writer: ObjectWriter, pod: Object, cluster: str, wait: Wait) -> None:
    """Return when the member has each Secret that no policy places. Raises ApiError."""
    for needed in (each for each in dependencies_of(pod) if each.kind == SECRET[1]):
        ref = Ref(*SECRET, needed.namespace, needed.name)
        while (secret := _missing(reader, ref, cluster)) is not None:
            if cluster not in needed_in(secret):
                changed = copy_object(secret)
                clusters = ",".join(sorted({*needed_in(secret), cluster}))
                changed["metadata"]["annotations"] = {**annotations_of(secret), NEEDED_IN: clusters}
                with contextlib.suppress(Conflict, NotFound):  # the next turn reads it again
                    await writer.update(SECRETS, changed)
            if not await wait.pause():
                raise ServiceUnavailable(f"{ref} has not reached cluster {cluster}: see `kubectl describe secret`")


def _missing(reader: ObjectReader, ref: Ref, cluster: str) -> Object | None:
    """Return the template if it has yet to reach the cluster."""
    stored = reader.get(SECRETS, ref.namespace, ref.name)
    secret = None if stored is None else {"apiVersion": "v1", "kind": SECRET[1], **stored}
    if secret is None or not is_propagated(secret):
        return None
    if (placement := reader.get(PLACEMENTS, *placement_key(ref))) is None:
        return secret
    report = reports_of(placement).get(cluster)
    return None if placement["spec"].get("policy") or (report is not None and report.state in _DONE) else secret
