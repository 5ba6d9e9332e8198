"""The federation API server's profile: its own kinds, templates that no controller acts on, and views of members."""

from functools import partial

from cluster.api import gated_fields, versions
from cluster.api.custom_resource import established
from cluster.api.problems.kinds import problem_definitions
from cluster.apiserver.admission.configuration import PluginConfiguration
from cluster.apiserver.metrics_api import kinds as metrics
from cluster.apiserver.profile import Profile
from cluster.apiserver.registry.services import ServiceStrategy
from cluster.apiserver.registry.strategies import DriverStrategy
from cluster.apiserver.registry.strategy import Undo
from cluster.apiserver.registry.workload_strategies import Generational, JobStrategy
from cluster.data.applications.carrying.rules import drop_unless_set
from cluster.data.applications.carrying.table import NO_ADDRESS, NODE_PORT
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.api import backup_schedules, cluster_profiles
from federation.api.kinds import SYSTEM_NAMESPACE, definitions
from federation.apiserver.admission.annotations import FederationAnnotations
from federation.apiserver.admission.converted_claims import ClaimTemplate, ConvertedClaims
from federation.apiserver.admission.data_operations import DataOperations
from federation.apiserver.admission.host_claims import claim_times_plugin
from federation.apiserver.admission.kept_deletions import KeptDeletions
from federation.apiserver.admission.node_ports import SharedNodePorts
from federation.apiserver.admission.policy_authors import PolicyAuthors
from federation.apiserver.admission.propagation_warnings import PropagationWarnings
from federation.apiserver.admission.protected_applications import DerivedObjects, ProtectedApplications
from federation.apiserver.admission.template_quota import TemplateQuota
from federation.apiserver.board.serving import board_pages
from federation.apiserver.deletion_protection import DeletionProtection
from federation.apiserver.extensions import FederationExtensions
from federation.apiserver.member_authorizer import MemberAuthorizer
from federation.apiserver.member_restriction import MemberRestriction
from federation.apiserver.returning_members import ReturningMembers
from federation.apiserver.views.member_request import RESPONSE_TIMEOUT
from federation.apiserver.views.serving import CONNECTIONS, VIEWS, MemberViews
from federation.multicluster.kinds import export_definition
from federation.placement.rendering.node_ports import PER_MEMBER, SHARED, mode_of

PLUGINS_OFF = frozenset(
    {
        # Defaulting and the quota for Pods are left to each member cluster.
        "ServiceAccount",
        "LimitRanger",
        "ResourceQuota",
        "DefaultStorageClass",
        "PersistentVolumeClaimResize",
        "DefaultIngressClass",
        "PodTopologyLabels",
        "NetworkPoliciesUnenforced",
        # Only members run the controller that would remove its finalizer.
        "StorageObjectInUseProtection",
    }
)
_POD_SECURITY = PluginConfiguration(
    {
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": "baseline"},
        "exemptions": {"namespaces": ["kube-system"]},
    },
    "the federation's defaults",
)
"""As in the members, so that the author of a template sees the warning."""


class JobTemplate(JobStrategy):
    """A Job template. Its Pods are in the members, so there is nothing to orphan here."""

    default_propagation = "Background"


class ControllerTemplate(Generational):
    """A ReplicationController template, handled like a Job template."""


class WithoutNewDefaults(Generational):
    """A template without the defaults of fields that an older member drops, which would then not run the workload."""

    def apply_defaults(self, obj: Object, subresource: str) -> None:
        super().apply_defaults(obj, subresource)
        for field, holder, name in gated_fields.disabled_fields(self.resource, obj, versions.SUPPORTED[0]):
            if json_equal(holder[name], versions.FIELDS[field].default):
                del holder[name]


class DriverTemplate(WithoutNewDefaults, DriverStrategy):
    """A CSIDriver template."""


class ServiceTemplate(ServiceStrategy):
    """
    A Service template. Each member allocates its own cluster IP, so the template gets a placeholder address.

    Helm and similar tools consider a Service ready once it has any address.
    """

    async def begin_create(self, obj: Object, *, dry_run: bool) -> Undo | None:
        self._fill_in(obj)
        return await super().begin_create(obj, dry_run=dry_run)

    async def begin_update(self, new: Object, old: Object, *, dry_run: bool) -> Undo | None:
        self._fill_in(new)
        undo = await super().begin_update(new, old, dry_run=dry_run)
        if (mode_of(old), mode_of(new)) == (SHARED, PER_MEMBER):
            drop_unless_set(new, NODE_PORT)
        return undo

    def _fill_in(self, obj: Object) -> None:
        spec = obj.get("spec") or {}
        if spec.get("type") != "ExternalName" and not spec.get("clusterIP"):
            spec["clusterIP"], spec["clusterIPs"] = NO_ADDRESS, [NO_ADDRESS]


def profile(
    federation: str = "", member_timeout: float | None = None, name_servers: tuple[str, ...] | None = None
) -> Profile:
    """Return the profile for the federation with this name. Its views wait `member_timeout` for a Ready member."""
    return Profile(
        definitions=(
            *definitions(),
            *metrics.definitions(),
            cluster_profiles.definition(),
            backup_schedules.definition(),
            export_definition(),
            *map(established, problem_definitions()),
        ),
        replaceable=frozenset({cluster_profiles.CLUSTER_PROFILES.group}),
        namespaces=(SYSTEM_NAMESPACE,),
        only_stores=True,
        plugins_off=PLUGINS_OFF,
        plugins=(
            MemberRestriction,
            DeletionProtection,
            FederationAnnotations,
            PolicyAuthors,
            DataOperations,
            ProtectedApplications,
            DerivedObjects,
            claim_times_plugin(federation, name_servers),
            SharedNodePorts,
            ConvertedClaims,
            PropagationWarnings,
            TemplateQuota,
            KeptDeletions,
        ),
        admission_defaults={"PodSecurity": _POD_SECURITY},
        extensions=FederationExtensions,
        authorizer=MemberAuthorizer,
        token_sources=(ReturningMembers,),
        views=partial(MemberViews, ready_timeout=member_timeout or RESPONSE_TIMEOUT),
        viewed=VIEWS | metrics.VIEWS,
        connected=CONNECTIONS,
        public=lambda _: board_pages(federation),
        strategies={
            "csidrivers.storage.k8s.io": DriverTemplate,
            "persistentvolumeclaims": ClaimTemplate,
            "statefulsets.apps": WithoutNewDefaults,
            "jobs.batch": JobTemplate,
            "replicationcontrollers": ControllerTemplate,
            "services": ServiceTemplate,
        },
    )
