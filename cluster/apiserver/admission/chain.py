"""
The chain of admission plugins, in upstream's order.

The registry calls `Admission.mutate` before it defaults and validates an object, and `Admission.validate` afterwards.
The plugins that handle each (resource, operation) are computed once and cached. The apiserver passes in webhooks and
CEL policies as `extra` plugins.

Source: kubernetes, pkg/kubeapiserver/options/plugins.go.
"""

from collections.abc import Collection, Iterable, Sequence

from cluster.apiserver.admission import (
    backup_authors,
    certificates,
    claim_status,
    event_rate_limit,
    ingress_access,
    ingress_class,
    ingress_restriction,
    limit_ranger,
    namespace_lifecycle,
    network_policies,
    node_defaults,
    node_restriction,
    pod_resize,
    pod_topology,
    priority,
    rbac_escalation,
    runtime_class,
    service_account,
    services_and_images,
    storage,
)
from cluster.apiserver.admission.configuration import Configurations
from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.admission.pod_security.plugin import PodSecurity
from cluster.apiserver.admission.quota.plugin import ResourceQuota
from cluster.apiserver.flags.feature_gates import DEFAULT_GATES, FeatureGates
from cluster.apiserver.requests import AdmissionRequest, Authorizer, ObjectReader, ObjectWriter
from cluster.machinery.memo import MIB, Memo, size_of

PLUGINS: tuple[type[Plugin], ...] = (
    namespace_lifecycle.NamespaceLifecycle,
    limit_ranger.LimitRanger,
    service_account.ServiceAccount,
    node_restriction.NodeRestriction,
    ingress_restriction.IngressRestriction,
    backup_authors.BackupAuthors,
    node_defaults.TaintNodesByCondition,
    services_and_images.AlwaysPullImages,
    PodSecurity,
    priority.Priority,
    node_defaults.DefaultTolerationSeconds,
    storage.DefaultStorageClass,
    storage.StorageObjectInUseProtection,
    storage.PersistentVolumeClaimResize,
    runtime_class.RuntimeClass,
    certificates.CertificateApproval,
    certificates.CertificateSigning,
    certificates.ClusterTrustBundleAttest,
    certificates.CertificateSubjectRestriction,
    ingress_class.DefaultIngressClass,
    pod_topology.PodTopologyLabels,
    pod_resize.NodeDeclaredFeatureValidator,
    pod_resize.PodResizeValidator,
    services_and_images.DenyServiceExternalIPs,
    ingress_access.IngressAccess,
    network_policies.NetworkPoliciesUnenforced,
    event_rate_limit.EventRateLimit,
    # Upstream checks these permissions in the resources' storage; here they are plugins that cannot be disabled.
    rbac_escalation.RbacEscalation,
    claim_status.ResourceClaimStatus,
    claim_status.DeviceAdminAccess,
    certificates.PodCertificateSigning,
    ResourceQuota,
)
"""Every built-in plugin, in the order in which they run."""

OFF_BY_DEFAULT = frozenset({"NodeRestriction", "AlwaysPullImages", "DenyServiceExternalIPs", "EventRateLimit"})
ALWAYS_ON = frozenset(
    {
        "RbacEscalation",
        "IngressRestriction",
        "BackupAuthors",
        "ResourceClaimStatus",
        "DeviceAdminAccess",
        "PodCertificateSigning",
    }
)

_EXTRA_PLUGIN_ORDER = (
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "PodAncestors",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
    "KeptDeletionSettings",
    "KeptDeletions",
)
"""The order of `extra` plugins."""

OTHER_UPSTREAM_PLUGINS = frozenset(
    {
        "MutatingAdmissionPolicy",
        "MutatingAdmissionWebhook",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionWebhook",
        "PodGroupProtection",
        "PodGroupWorkloadExists",
        "JobValidation",
        "AlwaysAdmit",
    }
)
"""Upstream plugin names that the flags accept: either implemented elsewhere, or for features this server lacks."""


class AdmissionChain:
    """The enabled admission plugins. Implements `cluster.apiserver.requests.Admission`."""

    def __init__(self, plugins: Sequence[Plugin], last: Sequence[Plugin] = ()) -> None:
        """Run `last` after `plugins`. ResourceQuota belongs in `last` because it must count the mutated object."""
        self._plugins = (*plugins, *last)
        self._plugins_by_request: Memo[tuple[str, str, str], tuple[Plugin, ...]] = Memo("admission_plugins", 2 * MIB)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(plugin.name for plugin in self._plugins)

    async def mutate(self, request: AdmissionRequest) -> None:
        plugins = self._plugins_for(request, "mutate")
        for plugin in plugins:
            await plugin.mutate(request)
        again = request.reinvocation
        if again is not None and again.wanted:
            again.second = True
            for plugin in plugins:
                await plugin.mutate(request)

    async def validate(self, request: AdmissionRequest) -> None:
        for plugin in self._plugins_for(request, "validate"):
            await plugin.validate(request)

    def _plugins_for(self, request: AdmissionRequest, phase: str) -> tuple[Plugin, ...]:
        """Return the plugins that handle the request and override the method `phase`."""
        key = (request.resource.qualified, request.operation, phase)
        chosen = self._plugins_by_request.get(key)
        if chosen is None:
            chosen = tuple(
                plugin
                for plugin in self._plugins
                if key[1] in plugin.operations
                and (plugin.resources is None or key[0] in plugin.resources)
                and getattr(type(plugin), phase) is not getattr(Plugin, phase)
            )
            self._plugins_by_request.put(key, chosen, size_of(key) + 64 + 8 * len(chosen))
        return chosen


def build_admission(
    enabled_extra: Iterable[str],
    disabled: Iterable[str],
    reader: ObjectReader,
    writer: ObjectWriter,
    *,
    authorizer: Authorizer | None = None,
    extra: Sequence[Plugin] = (),
    configurations: Configurations | None = None,
    protected_namespaces: Collection[str] = (),
    more: Sequence[type[Plugin]] = (),
    gates: FeatureGates = DEFAULT_GATES,
) -> AdmissionChain:
    """
    Build the chain for `--enable-admission-plugins` and `--disable-admission-plugins`.

    Args:
        enabled_extra: Plugins to run in addition to the default ones, e.g. NodeRestriction.
        disabled: Default plugins not to run.
        reader: The watch cache.
        writer: For plugins that write (ResourceQuota records usage).
        authorizer: For plugins that check permissions (certificates, roles); None allows everything.
        extra: Plugins that need more than a PluginContext. Unless disabled, they run before ResourceQuota.
        configurations: The contents of the admission configuration file.
        protected_namespaces: Namespaces that cannot be deleted, in addition to the standard ones.
        more: The profile's plugins, which no flag can disable.
        gates: `--feature-gates`.

    Raises:
        ValueError: A plugin is unknown, is both enabled and disabled, or has an invalid configuration.
    """
    wanted, unwanted = set(enabled_extra), set(disabled)
    known = {plugin.name for plugin in PLUGINS} | OTHER_UPSTREAM_PLUGINS
    if unknown := sorted((wanted | unwanted) - known):
        raise ValueError(
            f"admission plugins {', '.join(unknown)} are unknown; valid plugins: {', '.join(sorted(known))}"
        )
    if both := sorted(wanted & unwanted):
        raise ValueError(f"admission plugins {', '.join(both)} are both enabled and disabled")
    plugin_context = PluginContext(reader, writer, authorizer, configurations or {}, protected_namespaces, gates)
    on = [
        plugin(plugin_context)
        for plugin in PLUGINS
        if plugin.name in ALWAYS_ON
        or (plugin.name not in unwanted and (plugin.name in wanted or plugin.name not in OFF_BY_DEFAULT))
    ]
    last = [plugin for plugin in on if isinstance(plugin, ResourceQuota)]
    first = [plugin for plugin in on if plugin not in last]
    late = sorted(
        (plugin for plugin in extra if plugin.name not in unwanted),
        key=lambda entry: _EXTRA_PLUGIN_ORDER.index(entry.name),
    )
    return AdmissionChain((*first, *(plugin(plugin_context) for plugin in more), *late), last)
