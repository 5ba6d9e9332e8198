"""
The base class of admission plugins, and their dependencies.

A plugin declares the operations and resources it handles, and the chain calls it only for those. Most writes therefore
run two or three of the thirty plugins.
"""

from collections.abc import Collection
from dataclasses import dataclass, field

from cluster.apiserver.admission.configuration import Configurations
from cluster.apiserver.flags.feature_gates import DEFAULT_GATES, FeatureGates
from cluster.apiserver.requests import (
    CONNECT,
    CREATE,
    DELETE,
    UPDATE,
    AdmissionRequest,
    Authorizer,
    ObjectReader,
    ObjectWriter,
)
from cluster.machinery.objects import Object

ALL_OPERATIONS = frozenset({CREATE, UPDATE, DELETE, CONNECT})


@dataclass(frozen=True, slots=True)
class PluginContext:
    """The dependencies available to a plugin."""

    reader: ObjectReader
    writer: ObjectWriter
    authorizer: Authorizer | None = None
    """None in tests and single-user servers, where everything is allowed."""
    configurations: Configurations = field(default_factory=dict)
    """The contents of the admission configuration file, by plugin name."""
    protected_namespaces: Collection[str] = ()
    """Namespaces that cannot be deleted, in addition to the standard ones."""
    gates: FeatureGates = DEFAULT_GATES


class Plugin:
    """Base of all plugins. A subclass overrides `mutate`, `validate` or both."""

    name: str = ""
    """The upstream plugin name, as used in --enable-admission-plugins."""
    operations: frozenset[str] = ALL_OPERATIONS
    resources: frozenset[str] | None = None
    """Qualified plurals, `pods` or `ingresses.networking.k8s.io`; None means every resource."""

    def __init__(self, plugin_context: PluginContext) -> None:
        self.plugin_context = plugin_context
        self.reader = plugin_context.reader

    async def mutate(self, request: AdmissionRequest) -> None:
        """Change `request.obj` in place, or raise ApiError."""

    async def validate(self, request: AdmissionRequest) -> None:
        """Raise ApiError to reject the request. Must not modify the object."""


def spec_of(obj: Object | None) -> Object:
    return (obj or {}).get("spec") or {}
