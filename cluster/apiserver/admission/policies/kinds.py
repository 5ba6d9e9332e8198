"""The resources that store policies, and the interface through which policies look up served resources."""

from collections.abc import Callable, Sequence
from typing import Protocol

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.machinery.objects import Object

_GROUP = "admissionregistration.k8s.io"
VALIDATING = resources.named(f"validatingadmissionpolicies.{_GROUP}")
VALIDATING_BINDINGS = resources.named(f"validatingadmissionpolicybindings.{_GROUP}")
MUTATING = resources.named(f"mutatingadmissionpolicies.{_GROUP}")
MUTATING_BINDINGS = resources.named(f"mutatingadmissionpolicybindings.{_GROUP}")


class Kinds(Protocol):
    """Information about the currently served resources, including custom resources."""

    def by_kind(self, api_version: str, kind: str) -> Resource | None:
        """Return the resource for this apiVersion and kind."""

    def others(self, resource: Resource) -> Sequence[Resource]:
        """Return the equivalent resources in other versions or groups."""

    async def to_version(self, obj: Object, resource: Resource) -> Object:
        """Return a copy of the object in the version of `resource`. Raises ApiError if conversion fails."""

    def on_change(self, resource: Resource, call: Callable[[], None]) -> None:
        """Invoke `call` whenever an object of the resource is created, updated or deleted."""
