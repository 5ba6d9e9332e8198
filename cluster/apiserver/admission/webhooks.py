"""
The MutatingAdmissionWebhook and ValidatingAdmissionWebhook admission plugins.

Without webhook configurations, each plugin costs one comparison per write, and the code that calls webhooks
(`cluster.apiserver.webhooks.dispatcher`) is not imported.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.requests import AdmissionRequest

if TYPE_CHECKING:
    from cluster.apiserver.webhooks.client import WebhookClient
    from cluster.apiserver.webhooks.metrics import WebhookMetrics
    from cluster.apiserver.webhooks.versions import Versions

_MUTATING = resources.named("mutatingwebhookconfigurations.admissionregistration.k8s.io")
_VALIDATING = resources.named("validatingwebhookconfigurations.admissionregistration.k8s.io")


class Dispatcher(Protocol):
    async def dispatch(self, request: AdmissionRequest) -> None:
        """Call the webhooks. Raises ApiError to reject the request."""


class Webhooks:
    """Both webhook plugins and their metrics."""

    def __init__(
        self, plugin_context: PluginContext, client: "Callable[[], WebhookClient]", versions: "Versions"
    ) -> None:
        """`client` is not invoked until a webhook configuration exists."""
        self._context = plugin_context
        self._client = client
        self._versions = versions
        self._counts: WebhookMetrics | None = None
        self.plugins: tuple[Plugin, Plugin] = (
            MutatingAdmissionWebhook(plugin_context, self.mutating),
            ValidatingAdmissionWebhook(plugin_context, self.validating),
        )

    def lines(self) -> list[str]:
        """Return the lines for /metrics."""
        return self._counts.lines() if self._counts is not None else []

    def mutating(self) -> Dispatcher:
        from cluster.apiserver.webhooks import calls, dispatcher, hooks, metrics

        plugin_context = self._context
        counts = self._counts = self._counts or metrics.WebhookMetrics()
        caller = calls.WebhookCaller(
            "admit", plugin_context.reader, plugin_context.authorizer, self._client(), self._versions, counts
        )
        configured = hooks.ConfiguredHooks(plugin_context.reader, _MUTATING)
        return dispatcher.MutatingDispatcher(MutatingAdmissionWebhook.name, configured, caller, self._versions)

    def validating(self) -> Dispatcher:
        from cluster.apiserver.webhooks import calls, dispatcher, hooks, metrics

        plugin_context = self._context
        counts = self._counts = self._counts or metrics.WebhookMetrics()
        caller = calls.WebhookCaller(
            "validating", plugin_context.reader, plugin_context.authorizer, self._client(), self._versions, counts
        )
        return dispatcher.ValidatingDispatcher(hooks.ConfiguredHooks(plugin_context.reader, _VALIDATING), caller)


class _LazyDispatcher:
    """Creates the dispatcher when the first webhook configuration appears."""

    def __init__(self, plugin_context: PluginContext, resource: Resource, make: Callable[[], Dispatcher]) -> None:
        self._reader = plugin_context.reader
        self._resource = resource
        self._make = make
        self._empty_version = -1
        """The last cache version at which there were no configurations."""
        self._dispatcher: Dispatcher | None = None

    def current(self) -> Dispatcher | None:
        """Return the dispatcher, or None if there are no configurations."""
        version = self._reader.version(self._resource)
        if version == self._empty_version:
            return None
        if not self._reader.list(self._resource):
            self._empty_version = version
            return None
        if self._dispatcher is None:
            self._dispatcher = self._make()
        return self._dispatcher


class MutatingAdmissionWebhook(Plugin):
    name = "MutatingAdmissionWebhook"

    def __init__(self, plugin_context: PluginContext, make: Callable[[], Dispatcher]) -> None:
        super().__init__(plugin_context)
        self._lazy = _LazyDispatcher(plugin_context, _MUTATING, make)

    async def mutate(self, request: AdmissionRequest) -> None:
        if (current := self._lazy.current()) is not None:
            await current.dispatch(request)


class ValidatingAdmissionWebhook(Plugin):
    name = "ValidatingAdmissionWebhook"

    def __init__(self, plugin_context: PluginContext, make: Callable[[], Dispatcher]) -> None:
        super().__init__(plugin_context)
        self._lazy = _LazyDispatcher(plugin_context, _VALIDATING, make)

    async def validate(self, request: AdmissionRequest) -> None:
        if (current := self._lazy.current()) is not None:
            await current.dispatch(request)
