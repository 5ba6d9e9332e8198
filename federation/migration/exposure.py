"""Lists the federation's Secrets that a member could read, and replaces the keys of the certificates among them."""

import contextlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cluster.acme.tls_secrets import RENEWAL_TIME
from cluster.api.acme.names import is_managed_secret
from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SCHEDULES
from cluster.data.repositories.repository import PASSWORD
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import NotFound
from federation.api.resources import PLACEMENTS
from federation.placement.dependencies import dependencies_of
from federation.placement.not_propagated import is_propagated
from federation.placement.record import record_of
from federation.placement.rollout.revisions import snapshot_source

REPOSITORY, CERTIFICATE, OTHER = "repository", "certificate", "other"


class Exposed(NamedTuple):
    namespace: str
    name: str
    content: str
    source: str
    """
    `copy` if the member had the Secret, or `backups` if it could open a repository of the namespace.

    federation/applications/command/keys/reach.py adds entries for what the keys in those Secrets reach.
    """


def exposed_to(
    cluster: str, placements: Iterable[Object], secrets: Sequence[Object], schedules: Iterable[Object]
) -> list[Exposed]:
    """A copy counts until the member has confirmed its deletion. Pure."""
    copies = {
        Key(template["namespace"], template["name"])
        for placement in placements
        if (template := placement["spec"]["template"])["kind"] == SECRETS.kind and template["apiVersion"] == "v1"
        if cluster in record_of(placement).holders()
    }
    repositories = {Key(used.namespace, used.name) for schedule in schedules for used in dependencies_of(schedule)}
    repositories |= {key_of(secret) for secret in secrets if PASSWORD in (secret.get("data") or {})}
    opened = {key.namespace for key in repositories & copies}

    def content(secret: Object) -> str:
        return REPOSITORY if key_of(secret) in repositories else CERTIFICATE if is_managed_secret(secret) else OTHER

    return sorted(
        Exposed(*key, content(secret), "copy" if key in copies else "backups")
        for secret in secrets
        if (key := key_of(secret)) in copies
        or (key.namespace in opened and is_propagated(secret) and not snapshot_source(secret))
    )


async def list_exposed(federation: ApiClient, cluster: str) -> list[Exposed]:
    """Raises ApiError."""
    placements, secrets, schedules = [await list_all(federation, kind) for kind in (PLACEMENTS, SECRETS, SCHEDULES)]
    return exposed_to(cluster, placements, secrets, schedules)


async def renew_certificates(federation: ApiClient, exposed: Iterable[Exposed]) -> None:
    """Call this after the member has left, or it would get the new keys too. Raises ApiError."""
    patch = {"metadata": {"annotations": {RENEWAL_TIME: None}}}
    for secret in exposed:
        if secret.content == CERTIFICATE:
            with contextlib.suppress(NotFound):
                await federation.patch(SECRETS, secret.name, patch, namespace=secret.namespace)
