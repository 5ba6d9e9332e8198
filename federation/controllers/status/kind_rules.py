"""Sets the Accepted condition of each KindRule. The rules are defined in federation.placement.kind_rules."""

import datetime as dt

from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, condition_of, key_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time
from federation.api.resources import KIND_RULES
from federation.caches.kind_rule_index import KindRuleIndex

ACCEPTED = "Accepted"
_MESSAGE = 32_768


class KindRuleStatuses:
    """Writes KindRule statuses. The caller runs the informer."""

    def __init__(self, client: ApiClient, informer: Informer, index: KindRuleIndex) -> None:
        self._client, self._rules, self._index = client, informer, index
        self._controller = Controller("kind-rules", self._reconcile, workers=1)
        informer.add_handler(self._on_change, lambda _old, new: self._on_change(new))
        index.listen(lambda _kind: self._enqueue_all())

    async def run(self) -> None:
        """Run until cancelled."""
        await self._index.wait_synced()
        await self._controller.run()

    def _on_change(self, rule: Object) -> None:
        self._controller.queue.add(key_of(rule))

    def _enqueue_all(self) -> None:
        for rule in self._rules.list():
            self._on_change(rule)

    async def _reconcile(self, key: Key) -> None:
        rule = self._rules.get(key)
        if rule is None:
            return
        condition = accepted_condition(rule, self._index.fault(key.name), utc_now())
        if condition is None:
            return
        body = {"metadata": {"uid": rule["metadata"]["uid"]}, "status": {"conditions": [condition]}}
        try:
            await self._client.patch(KIND_RULES, key.name, body, subresource="status")
        except NotFound:
            return  # the rule was deleted


def accepted_condition(rule: Object, error: str, now: dt.datetime) -> Object | None:
    """Return the desired Accepted condition, or None if it is up to date. Pure."""
    status, reason = ("False", "NotUsable") if error else ("True", "Usable")
    generation = rule["metadata"].get("generation")
    wanted = {"type": ACCEPTED, "status": status, "reason": reason, "message": error[:_MESSAGE]}
    before = condition_of(rule, ACCEPTED)
    if all(before.get(name) == value for name, value in wanted.items()):
        return None if before.get("observedGeneration") == generation else before | {"observedGeneration": generation}
    since = before.get("lastTransitionTime") if before.get("status") == status else format_time(now)
    return wanted | {"observedGeneration": generation, "lastTransitionTime": since}
