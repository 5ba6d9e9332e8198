"""
The write strategies for CRDs and custom resources.

Source: k8s.io/apiextensions-apiserver, pkg/registry/customresourcedefinition and pkg/registry/customresource.
"""

from cluster.api.custom_resource import CustomResource
from cluster.api.resources import Resource
from cluster.apiserver.custom_resources.definitions import FINALIZER
from cluster.apiserver.custom_resources.names import set_condition
from cluster.apiserver.registry.strategy import DeletePlan, Strategy, Undo
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import MethodNotAllowed, invalid
from cluster.machinery.timestamps import format_time


class DefinitionStrategy(Strategy):
    """The strategy for CRDs. A deleted CRD remains until all its custom resources are deleted."""

    generation = True

    def __init__(self, resource: Resource, reserved: frozenset[str] = frozenset()) -> None:
        """`reserved` lists the API groups that the server serves itself."""
        super().__init__(resource)
        self._reserved = reserved

    def reset_for_create(self, obj: Object) -> None:
        obj["status"] = {"conditions": None, "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": None}

    def prepare_for_create(self, obj: Object) -> None:
        super().prepare_for_create(obj)
        stored = [v.get("name", "") for v in obj["spec"].get("versions") or () if v.get("storage")]
        obj["status"]["storedVersions"] = stored[:1] or None

    async def begin_create(self, obj: Object, *, dry_run: bool) -> Undo | None:
        group = (obj.get("spec") or {}).get("group")
        if group in self._reserved:
            detail = f'Invalid value: "{group}": the group is reserved by this server'
            raise invalid(
                self.resource.group,
                self.resource.kind,
                obj["metadata"]["name"],
                [("FieldValueInvalid", detail, "spec.group")],
            )
        return None

    def prepare_for_update(self, new: Object, old: Object, subresource: str) -> None:
        super().prepare_for_update(new, old, subresource)
        status = new.setdefault("status", {})
        for version in new["spec"].get("versions") or ():
            if version.get("storage") and version["name"] not in (status.get("storedVersions") or ()):
                status["storedVersions"] = [*(status.get("storedVersions") or ()), version["name"]]

    def plan_delete(self, obj: Object, grace_seconds: int | None) -> DeletePlan:
        return DeletePlan(graceful=not obj["metadata"].get("deletionTimestamp"), grace_seconds=None)

    def on_marked(self, obj: Object) -> None:
        metadata = obj["metadata"]
        finalizers = metadata.get("finalizers") or []
        if FINALIZER not in finalizers:
            metadata["finalizers"] = [*finalizers, FINALIZER]
        # Marking an object for deletion increments its generation, except for CRDs, as upstream.
        if metadata.get("generation"):
            metadata["generation"] -= 1
        text = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon"
        now = format_time(utc_now())
        obj.setdefault("status", {})
        set_condition(obj, "Terminating", "True", "InstanceDeletionPending", text, now)


class InstanceStrategy(Strategy):
    """The strategy for custom resources. Without a status subresource, status is an ordinary field."""

    generation = True
    unconditional_update = False

    def __init__(self, resource: Resource) -> None:
        super().__init__(resource)
        self._terminating = isinstance(resource, CustomResource) and resource.terminating

    def reset_for_create(self, obj: Object) -> None:
        if self.has_status:
            obj.pop("status", None)

    def reset_for_update(self, new: Object, old: Object, subresource: str) -> None:
        if subresource != "status":
            super().reset_for_update(new, old, subresource)
            return
        metadata = {**old["metadata"], "resourceVersion": new["metadata"].get("resourceVersion", "")}
        if "managedFields" in new["metadata"]:
            metadata["managedFields"] = new["metadata"]["managedFields"]
        status = new.get("status")
        new.clear()
        new.update({**old, "metadata": metadata})
        new.pop("status", None)
        if status is not None:
            new["status"] = status

    def content(self, obj: Object) -> object:
        left_out = {"metadata", "kind", "apiVersion"} | ({"status"} if self.has_status else set())
        return {key: value for key, value in obj.items() if key not in left_out}

    async def begin_create(self, obj: Object, *, dry_run: bool) -> Undo | None:
        if self._terminating:
            raise MethodNotAllowed("create not allowed while custom resource definition is terminating")
        return None
