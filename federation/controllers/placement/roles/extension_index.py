"""Indexes the templates that show which workloads are operators: webhooks, APIServices, CRDs and role bindings."""

from collections.abc import Callable, Iterable, Iterator

from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of
from federation.caches.templates import Change, Templates
from federation.controllers.placement.related_objects import DEFINITION
from federation.placement.roles import extensions
from federation.placement.roles.extensions import BINDINGS, CALLERS, ROLES
from federation.placement.secret_uses import SECRET_READERS, may_read


class Links:
    """References from templates to namespaced objects, searchable by the namespace of the target."""

    def __init__(self) -> None:
        self.targets: dict[Ref, frozenset[Ref]] = {}
        self._sources: dict[str, dict[Ref, set[Ref]]] = {}

    def put(self, source: Ref, targets: Iterable[Ref]) -> frozenset[Ref]:
        """Replace the references of a template. Return its old and new targets."""
        old, new = self.targets.pop(source, frozenset()), frozenset(targets)
        for target in old - new:
            known = self._sources[target.namespace]
            known[target].discard(source)
            if not known[target]:
                del known[target]
            if not known:
                del self._sources[target.namespace]
        for target in new:
            self.targets[source] = new
            self._sources.setdefault(target.namespace, {}).setdefault(target, set()).add(source)
        return old | new

    def into(self, namespace: str) -> dict[Ref, set[Ref]]:
        """Return the templates that refer to each object of a namespace."""
        return self._sources.get(namespace, {})

    def sources(self, target: Ref) -> Iterable[Ref]:
        return self.into(target.namespace).get(target, ())


class ExtensionIndex:
    def __init__(self, templates: Templates) -> None:
        self._templates = templates
        self._calls, self._bindings = Links(), Links()
        self._groups: dict[str, set[Ref]] = {}
        """The CRDs of each custom API group."""
        self._listeners: list[Callable[[Ref], None]] = []
        templates.listen(self._on_template_change)

    def listen(self, listener: Callable[[Ref], None]) -> None:
        """Register a callback for each Service whose callers change, and each ServiceAccount whose roles do."""
        self._listeners.append(listener)

    def callers_into(self, namespace: str) -> Iterator[Ref]:
        """Yield the webhook configurations and APIServices that call a Service in the namespace."""
        for callers in self._calls.into(namespace).values():
            yield from (caller for caller in callers if (caller.group, caller.kind) in CALLERS)

    def uses_api(self, workload: Object) -> bool:
        """Return whether the workload's ServiceAccount is bound to a role."""
        account = extensions.account_of(workload)
        return account.name != "default" and account in self._bindings.into(account.namespace)

    def is_operator(self, workload: Object) -> bool:
        """Return whether an API server calls the workload, or the workload reconciles custom resources or Ingresses."""
        account = extensions.account_of(workload)
        if any(
            extensions.selects(service, workload) for service in self._existing(self._calls.into(account.namespace))
        ):
            return True
        return any(extensions.is_controller_role(role, self._groups) for role in self._roles_of(account))

    def reads_jobs(self, workload: Object) -> bool:
        """Return whether a role of the workload's ServiceAccount names Jobs."""
        rules = (rule for role in self._roles_of(extensions.account_of(workload)) for rule in role.get("rules") or ())
        return any("jobs" in (rule.get("resources") or ()) for rule in rules)

    def bound_namespaces(self, account: Ref) -> set[str]:
        """Return the namespaces in which `readers_of` may find the account."""
        return {binding.namespace or account.namespace for binding in self._bindings.sources(account)}

    def readers_of(self, secret: Ref) -> set[Ref]:
        """
        Return the ServiceAccounts that were given access to the Secret.

        A ClusterRoleBinding counts only for the Secrets beside its account. Otherwise one Ingress controller or
        operator would take every Secret to every cluster.
        """
        local = map(ref_of, self._templates.list_kind(extensions.RBAC, "RoleBinding", secret.namespace))
        pairs = [(binding, account) for binding in local for account in self._bindings.targets.get(binding, ())]
        for account, bindings in self._bindings.into(secret.namespace).items():
            pairs += ((binding, account) for binding in bindings if not binding.namespace)
        return {account for binding, account in pairs if self._allows_reading(binding, secret.name)}

    def _allows_reading(self, binding: Ref, secret: str) -> bool:
        if (template := self._templates.get(binding)) is None:
            return False
        ref = extensions.bound_role(template)
        if (role := self._templates.get(ref)) is None:
            return not ref.namespace and ref.name in SECRET_READERS
        return may_read(role, secret)

    def _roles_of(self, account: Ref) -> Iterator[Object]:
        bindings = self._existing(self._bindings.into(account.namespace).get(account, ()))
        return self._existing(map(extensions.bound_role, bindings))

    def _existing(self, refs: Iterable[Ref]) -> Iterator[Object]:
        return filter(None, map(self._templates.get, refs))

    def _on_template_change(self, ref: Ref, _change: Change) -> None:
        kind, template = (ref.group, ref.kind), self._templates.get(ref)
        affected: set[Ref] = set()
        if kind in CALLERS or kind == DEFINITION:
            affected |= self._calls.put(ref, extensions.called_services(template) if template else ())
        if kind == DEFINITION and self._index_group(ref, exists=template is not None):
            affected.update(*self._bindings.targets.values())
        elif kind in BINDINGS:
            affected |= self._bindings.put(ref, extensions.bound_accounts(template) if template else ())
        elif kind in ROLES:
            for source, accounts in self._bindings.targets.items():
                binding = self._templates.get(source) if ref.namespace in ("", source.namespace) else None
                if binding is not None and extensions.bound_role(binding) == ref:
                    affected |= accounts
        elif ref in self._calls.into(ref.namespace):
            affected.add(ref)
        for affected_ref in affected:
            for listener in self._listeners:
                listener(affected_ref)

    def _index_group(self, definition: Ref, *, exists: bool) -> bool:
        """Return whether the CRD is the first or was the last of its API group."""
        group = definition.name.partition(".")[2]
        was_known = group in self._groups
        known = self._groups.setdefault(group, set())
        (known.add if exists else known.discard)(definition)
        if not known:
            del self._groups[group]
        return was_known != bool(known)
