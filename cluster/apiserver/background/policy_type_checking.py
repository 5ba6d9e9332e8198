"""
Type-checks ValidatingAdmissionPolicies and reports the warnings in their status.

Upstream does this in the controller manager. Here every apiserver does, because it already has the schemas and the type
checker; only the first one to see a generation writes the status.
Source: k8s.io/apiserver, pkg/admission/plugin/policy/validating/typechecking.go; k8s.io/kubernetes,
pkg/controller/validatingadmissionpolicystatus.
"""

import asyncio
import logging
from collections.abc import Iterator, Sequence

from cluster.api.resources import Resource
from cluster.apiserver import rules
from cluster.apiserver.admission.policies.kinds import VALIDATING
from cluster.apiserver.limits import threads
from cluster.apiserver.registry.generic import WriteContext, Writer, now_text
from cluster.apiserver.registry.registry import Registry
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.store.backend import StoreError

log = logging.getLogger(__name__)

MANAGER = "validatingadmissionpolicy-status"
RETRY = 5.0
TYPE_LIMIT = 10
"""The maximum number of kinds that a policy is checked against, in name order."""


class PolicyTypeChecker:
    def __init__(self, registry: Registry, writer: Writer) -> None:
        self._registry = registry
        self._writer = writer
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Check each generation of each policy once, until cancelled."""
        cache = self._registry.kind(VALIDATING).cache
        cache.subscribe(lambda change: self._changed.set(), self._changed.set)
        while True:
            self._changed.clear()
            pause = 0.0
            for policy in self._registry.list(VALIDATING):
                try:
                    await self._sync(policy)
                except (ApiError, StoreError) as error:
                    log.info(
                        "cannot update the status of %s %s, will retry: %s",
                        VALIDATING.kind,
                        policy["metadata"]["name"],
                        error,
                    )
                    pause = RETRY
            if pause:
                await asyncio.sleep(pause)
            else:
                await self._changed.wait()

    async def _sync(self, policy: Object) -> None:
        metadata, generation = policy["metadata"], policy["metadata"].get("generation") or 0
        if (policy.get("status") or {}).get("observedGeneration") == generation:
            return
        # Each variable needs an environment for each kind, which can add up to seconds.
        type_warnings = await threads.run(MANAGER, warnings, policy, [kind.resource for kind in self._registry.kinds])
        status: Object = {"observedGeneration": generation, "typeChecking": {}}
        if type_warnings:
            status["typeChecking"] = {"expressionWarnings": type_warnings}

        async def make(live: Object) -> Object:
            if live["metadata"]["uid"] != metadata["uid"]:
                raise NotFound("the policy was replaced during its check")
            config: Object = {
                "apiVersion": VALIDATING.api_version,
                "kind": VALIDATING.kind,
                "metadata": {"name": metadata["name"]},
                "status": status,
            }
            merged: Object = rules.managed_fields.apply(VALIDATING, live, config, MANAGER, True, now_text(), "status")
            return merged

        context = WriteContext(field_manager=MANAGER, track_fields=False)
        kind = self._registry.kind(VALIDATING)
        try:
            await self._writer.update(kind, "", metadata["name"], make, context, subresource="status")
        except NotFound:
            return  # the policy was deleted


def warnings(policy: Object, served: Sequence[Resource]) -> list[Object]:
    """Return the `expressionWarnings` from checking a policy's validations against each kind in its rules."""
    kinds = list(_kinds(policy, served))
    if not kinds:
        return []
    from cluster.apiserver.admission.policies.typed import Types

    types = Types(policy, kinds, served)
    problems = []
    for index, validation in enumerate(policy["spec"].get("validations") or ()):
        for key in ("expression", "messageExpression"):
            text = types.type_errors(validation[key]) if validation.get(key) else ""
            if text:
                problems.append({"fieldRef": f"spec.validations[{index}].{key}", "warning": text})
    return problems


def _kinds(policy: Object, served: Sequence[Resource]) -> Iterator[Resource]:
    """Yield the resources that the rules name without wildcards, sorted."""
    named = {
        (group, version, plural)
        for rule in (policy["spec"].get("matchConstraints") or {}).get("resourceRules") or ()
        if not any("*" in name for name in (*rule.get("apiGroups", ()), *rule.get("apiVersions", ())))
        for group in rule.get("apiGroups", ())
        for version in rule.get("apiVersions", ())
        for plural in rule.get("resources", ())
    }
    matching = [resource for resource in served if (resource.group, resource.version, resource.plural) in named]
    yield from sorted(matching, key=lambda resource: (resource.group, resource.version, resource.kind))[:TYPE_LIMIT]
