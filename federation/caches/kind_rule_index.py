"""An index of parsed KindRules: the effective rule for each kind, and why other rules are not accepted."""

from collections.abc import Callable, Mapping

from cluster.client.informer import Informer
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.placement.kind_rules import NO_RULE, KindRule, RuleError, effective_rules, kind_rule_of

GroupKind = tuple[str, str]


class KindRuleIndex:
    """Indexes the KindRules from an informer that the caller runs."""

    def __init__(self, informer: Informer) -> None:
        self._informer = informer
        self._listeners: list[Callable[[GroupKind], None]] = []
        self._parsed: dict[str, KindRule] = {}
        self._in_force: Mapping[GroupKind, KindRule] = effective_rules(())
        self._errors: dict[str, str] = {}
        informer.add_handler(self._put, self._replace, self._remove)

    async def wait_synced(self) -> None:
        await self._informer.wait_synced()

    def of(self, group: str, kind: str) -> KindRule:
        return self._in_force.get((group, kind), NO_RULE)

    def listen(self, listener: Callable[[GroupKind], None]) -> None:
        """Register a callback for each kind whose effective rule changes."""
        self._listeners.append(listener)

    def fault(self, name: str) -> str:
        """Return why a rule is not in effect, or an empty string if it is."""
        if name in self._errors:
            return self._errors[name]
        rule = self._parsed.get(name)
        effective = self.of(rule.group, rule.kind) if rule is not None else NO_RULE
        return (
            f"KindRule {effective.name} is older and takes precedence for this kind"
            if effective.name not in ("", name)
            else ""
        )

    def _put(self, obj: Object) -> None:
        name = obj["metadata"]["name"]
        self._parsed.pop(name, None)
        self._errors.pop(name, None)
        try:
            self._parsed[name] = kind_rule_of(obj)
        except RuleError as error:
            self._errors[name] = str(error)
        self._recompute()

    def _replace(self, old: Object, new: Object) -> None:
        if not json_equal(old["spec"], new["spec"]) or old["metadata"]["uid"] != new["metadata"]["uid"]:
            self._put(new)

    def _remove(self, obj: Object) -> None:
        name = obj["metadata"]["name"]
        self._parsed.pop(name, None)
        self._errors.pop(name, None)
        self._recompute()

    def _recompute(self) -> None:
        before, self._in_force = self._in_force, effective_rules(self._parsed.values())
        for kind in before.keys() | self._in_force.keys():
            if before.get(kind) != self._in_force.get(kind):
                for listener in self._listeners:
                    listener(kind)
