"""
Publishes one Service's records to an external zone, and reports the result in its DNSRecordSet.

federation.dns.plan computes the changes and federation.dns.providers applies them.
"""

import logging
from collections.abc import Collection, Iterable

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import NotFound
from federation.api.resources import DNS_RECORD_SETS
from federation.controllers.dns.conditions import set_conditions
from federation.dns.plan import Desired, Observed, plan_changes
from federation.dns.providers.provider import Provider, ProviderError
from federation.dns.recordsets import RecordSet, by_name

log = logging.getLogger(__name__)

PUBLISHED = "Published"


class ZonePublisher:
    """Updates an external zone. `uid` identifies the records that this federation owns."""

    def __init__(self, client: ApiClient, provider: Provider, uid: str) -> None:
        self._client = client
        self._provider = provider
        self._uid = uid
        self.refused: dict[Key, dict[str, str]] = {}
        """The reason for each rejected name, by Service."""

    async def publish(
        self, key: Key, records: tuple[RecordSet, ...], names: set[str], *, synced: bool, sharing: Collection[Key] = ()
    ) -> bool:
        """
        Publish the records. Return False if a retry is needed; a name with another owner needs none.

        Args:
            names: the names that may need to change, including removed ones.
            synced: whether all inputs to the records are known.
            sharing: the routes that have a host in common with this one. It is no error if one of them publishes it.
        """
        express = self._provider.express
        groups = by_name(records)
        desired = {name: Desired(express(group), str(key)) for name, group in groups.items()}
        try:
            existing = await self._provider.observe(names)
            # A name that is no longer desired may belong to another owner. Ignore it in that case.
            observed = {name: entry for name, entry in existing.items() if name in desired or _is_owned_by(entry, key)}
            plan = plan_changes(desired, observed, self._uid, synced=synced)
            failed = await self._provider.apply(plan.changes)
        except ProviderError as error:
            log.warning("cannot publish DNS records of Service %s: %s", key, error)
            await self._report(key, "ProviderFailed", str(error))
            return False
        errors = {**plan.refused, **failed}
        before = self.refused.pop(key, {})
        if errors:
            self.refused[key] = errors
        shared = {name for name, entry in observed.items() if any(_is_owned_by(entry, other) for other in sharing)}
        errors = {name: why for name, why in errors.items() if name not in shared}
        for why in (why for name, why in errors.items() if before.get(name) != why):
            log.warning("Service %s: %s", key, why)
        omitted = dict.fromkeys(filter(None, map(self._provider.omitted, groups.values())))
        message = "; ".join([*errors.values(), plan.why_held]).strip("; ")
        await self._report(
            key, "Refused" if errors else "", message, "; ".join(["the records are published in the zone", *omitted])
        )
        return not failed and not plan.held

    def with_served_ttls(self, records: Iterable[RecordSet]) -> tuple[RecordSet, ...]:
        """Raise each TTL to the provider's lowest, so that maintenance and upgrades wait long enough for resolvers."""
        return tuple(each._replace(ttl=self._provider.express({each.type: each})[each.type].ttl) for each in records)

    def refused_at(self, names: Collection[str]) -> list[Key]:
        """Return the Services that were denied one of these names, and can retry once it is free."""
        return [key for key, refused in self.refused.items() if not refused.keys().isdisjoint(names)]

    async def _report(self, key: Key, reason: str, message: str, success_message: str = "") -> None:
        """Set the Published condition of the DNSRecordSet if it changed."""
        try:
            stored = await self._client.get(DNS_RECORD_SETS, key.name, namespace=key.namespace)
            failure = ("False", reason or "Held", message) if reason or message else None
            await set_conditions(self._client, stored, {PUBLISHED: failure or ("True", "InZone", success_message)})
        except NotFound:
            pass  # the DNSRecordSet was deleted


def _is_owned_by(existing: Observed, key: Key) -> bool:
    return existing.owner is not None and existing.owner.obj == str(key)
