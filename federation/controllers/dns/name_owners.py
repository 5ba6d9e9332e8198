"""Keeps the records of each Service, Ingress and HTTPRoute to the DNS names that its namespace owns."""

from collections.abc import Callable, Iterable

from cluster.api.resources import CONFIG_MAPS
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, key_of
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.controllers.dns.conditions import set_conditions
from federation.dns.host_claims import CERTIFIED, HostClaims, claimant_of
from federation.dns.policies import DEFAULT, policy_for
from federation.dns.recordsets import RecordSet
from federation.dns.routes import KINDS, record_key, route_of

OWNED = "NamesOwned"
"""DNSRecordSet condition, present and False while some requested names belong to others."""


def certified_hosts(client: ApiClient) -> Informer:
    return Informer(client, CONFIG_MAPS, namespace=SYSTEM_NAMESPACE, label_selector=CERTIFIED)


class NameOwners:
    """Follows the claims of the `claimants`. `changed` is called when a name changes owners."""

    def __init__(
        self, client: ApiClient, claims: HostClaims, claimants: Iterable[Informer], changed: Callable[[], None]
    ) -> None:
        self._client, self._claims, self._changed = client, claims, changed
        self._routes: set[Key] = set()
        self._refused: dict[Key, str] = {}
        for informer in claimants:
            self._follow(informer)

    def _follow(self, informer: Informer) -> None:
        def note(obj: Object) -> None:
            if self._claims.put(informer.resource.kind, claimant_of(obj), key_of(obj).name, informer.get(key_of(obj))):
                self._changed()

        informer.add_handler(note, lambda _, new: note(new), note)

    def routes_changed(self, routes: Iterable[Object]) -> None:
        """Replace the claims of all HTTPRoutes."""
        current = {key_of(route): route for route in routes}
        for key in self._routes | current.keys():
            self.route_changed(key, current.get(key))

    def route_changed(self, key: Key, route: Object | None) -> None:
        (self._routes.discard if route is None else self._routes.add)(key)
        if self._claims.put("HTTPRoute", *key, route):
            self._changed()

    def routes_with(self, host: str, namespace: str) -> list[Key]:
        """Return the DNSRecordSet keys of the namespace's Ingresses and HTTPRoutes that claim a host."""
        kinds = {kind for _, kind in KINDS}
        claimants = self._claims.claimants(host, namespace)
        return sorted(record_key(kind, Key(namespace, name)) for kind, name in claimants if kind in kinds)

    def refused(self, key: Key, obj: Object, policies: Iterable[Object], names: Iterable[str]) -> dict[str, str]:
        """Return the reason for each name that the object may not use."""
        cluster_scoped = route_of(key) is None and policy_for(obj, policies, ()) is DEFAULT
        return self._claims.refused(names, key.namespace, by_administrator=cluster_scoped)

    def permitted(
        self, key: Key, obj: Object, policies: Iterable[Object], records: tuple[RecordSet, ...]
    ) -> tuple[RecordSet, ...]:
        """Return the records that the object may publish. `policies` are the DNSPolicies of its namespace."""
        refused = self.refused(key, obj, policies, dict.fromkeys(record.name for record in records))
        self._refused.pop(key, None)
        if refused:
            self._refused[key] = "; ".join(refused.values())
        return tuple(record for record in records if record.name not in refused)

    async def report(self, key: Key, stored: Object | None) -> None:
        """Record the result of `permitted` in the DNSRecordSet. Raises Conflict if `stored` is outdated."""
        message = self._refused.pop(key, "")
        if stored is not None:
            condition = ("False", "OwnedByAnother", message) if message else None
            await set_conditions(self._client, stored, {OWNED: condition})
