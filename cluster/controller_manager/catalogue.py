"""All controllers, under their upstream names where they exist, and their selection by `--controllers`."""

from collections.abc import Callable, Mapping
from typing import Protocol

from cluster.api.versions import Gate, enabled
from cluster.controller_manager.addons.manager import AddonManager
from cluster.controller_manager.autoscaling.horizontal import HorizontalPodAutoscalerController
from cluster.controller_manager.backups.controller import BackupController
from cluster.controller_manager.certificates.cleaner import CertificateCleaner, pod_request_cleaner
from cluster.controller_manager.certificates.cluster_info import ClusterInfoPublisher
from cluster.controller_manager.certificates.managed_certificates import ManagedCertificateController
from cluster.controller_manager.certificates.root_ca_publisher import RootCaPublisher
from cluster.controller_manager.certificates.signing import CertificateSigningController
from cluster.controller_manager.certificates.trust_bundle_publisher import TrustBundlePublisher
from cluster.controller_manager.cloud.load_balancers import CloudLoadBalancerController
from cluster.controller_manager.cloud.node_lifecycle import CloudNodeLifecycleController
from cluster.controller_manager.context import Context, ManagerSettings
from cluster.controller_manager.devices.resource_claim import ResourceClaimController
from cluster.controller_manager.devices.taint_eviction import DeviceTaintEvictionController
from cluster.controller_manager.endpoints.endpoint_slice import EndpointSliceController
from cluster.controller_manager.endpoints.endpoint_slice_mirroring import EndpointSliceMirroringController
from cluster.controller_manager.endpoints.endpoints import EndpointsController
from cluster.controller_manager.endpoints.ingress_cleanup import IngressCleanupController
from cluster.controller_manager.endpoints.load_balancer import LoadBalancerController
from cluster.controller_manager.endpoints.service_cidr import ServiceCidrController
from cluster.controller_manager.garbage_collection.garbage_collector import GarbageCollector
from cluster.controller_manager.garbage_collection.namespace import NamespaceController
from cluster.controller_manager.garbage_collection.pod_garbage_collector import PodGarbageCollector
from cluster.controller_manager.jobs.cron_job import CronJobController
from cluster.controller_manager.jobs.job import JobController
from cluster.controller_manager.jobs.ttl_after_finished import TtlAfterFinishedController
from cluster.controller_manager.nodes.bootstrap_tokens import BootstrapSigner, TokenCleaner
from cluster.controller_manager.nodes.maintenance_window import MaintenanceWindowController
from cluster.controller_manager.nodes.node_ipam import NodeIpamController
from cluster.controller_manager.nodes.node_lifecycle import NodeLifecycleController
from cluster.controller_manager.nodes.node_ttl import NodeTtlController
from cluster.controller_manager.nodes.taint_eviction import TaintEvictionController
from cluster.controller_manager.policy.cluster_role_aggregation import ClusterRoleAggregationController
from cluster.controller_manager.policy.disruption import DisruptionController
from cluster.controller_manager.policy.resource_quota import ResourceQuotaController
from cluster.controller_manager.problems.controller import ProblemController
from cluster.controller_manager.replicas.controller import ReplicaController
from cluster.controller_manager.service_accounts.default_account import ServiceAccountController
from cluster.controller_manager.service_accounts.legacy_token_cleaner import LegacyTokenCleaner
from cluster.controller_manager.service_accounts.tokens import ServiceAccountTokenController
from cluster.controller_manager.snapshots.controller import SnapshotController
from cluster.controller_manager.storage_migration import StorageVersionMigrator
from cluster.controller_manager.volumes.attach_detach import AttachDetachController
from cluster.controller_manager.volumes.binder import VolumeBinder
from cluster.controller_manager.volumes.ephemeral_claims import EphemeralClaimController
from cluster.controller_manager.volumes.expansion import ExpansionController
from cluster.controller_manager.volumes.local_controller import LocalVolumeController
from cluster.controller_manager.volumes.protection import (
    AttributesClassProtectionController,
    ClaimProtectionController,
    VolumeProtectionController,
)
from cluster.controller_manager.workloads.daemon_set import DaemonSetController
from cluster.controller_manager.workloads.deployment import DeploymentController
from cluster.controller_manager.workloads.replica_set import replica_set_controller, replication_controller
from cluster.controller_manager.workloads.stateful_set import StatefulSetController


class Runnable(Protocol):
    async def run(self) -> None:
        """Run until cancelled. Called after the informers have synced."""


ControllerFactory = Callable[[Context], Runnable]

_BUNDLE_PUBLISHER = "kube-apiserver-serving-clustertrustbundle-publisher-controller"

CONTROLLERS: Mapping[str, ControllerFactory] = {
    "serviceaccount-token-controller": ServiceAccountTokenController,
    "serviceaccount-controller": ServiceAccountController,
    "root-ca-certificate-publisher-controller": RootCaPublisher,
    "cluster-info-publisher-controller": ClusterInfoPublisher,
    "namespace-controller": NamespaceController,
    "ttl-controller": NodeTtlController,
    "bootstrap-signer-controller": BootstrapSigner,
    "token-cleaner-controller": TokenCleaner,
    "node-ipam-controller": NodeIpamController,
    "node-lifecycle-controller": NodeLifecycleController,
    "taint-eviction-controller": TaintEvictionController,
    "replicaset-controller": replica_set_controller,
    "replicationcontroller-controller": replication_controller,
    "deployment-controller": DeploymentController,
    "daemonset-controller": DaemonSetController,
    "statefulset-controller": StatefulSetController,
    "job-controller": JobController,
    "cronjob-controller": CronJobController,
    "ttl-after-finished-controller": TtlAfterFinishedController,
    "disruption-controller": DisruptionController,
    "horizontal-pod-autoscaler-controller": HorizontalPodAutoscalerController,
    "resourcequota-controller": ResourceQuotaController,
    "endpoints-controller": EndpointsController,
    "endpointslice-controller": EndpointSliceController,
    "endpointslice-mirroring-controller": EndpointSliceMirroringController,
    "garbage-collector-controller": GarbageCollector,
    "pod-garbage-collector-controller": PodGarbageCollector,
    "persistentvolume-binder-controller": VolumeBinder,
    "ephemeral-volume-controller": EphemeralClaimController,
    "persistentvolume-attach-detach-controller": AttachDetachController,
    "persistentvolume-expander-controller": ExpansionController,
    "local-volume-controller": LocalVolumeController,
    "volume-replica-controller": ReplicaController,
    "volume-snapshot-controller": SnapshotController,
    "backup-controller": BackupController,
    "notification-controller": ProblemController,
    "maintenance-window-controller": MaintenanceWindowController,
    "persistentvolumeclaim-protection-controller": ClaimProtectionController,
    "persistentvolume-protection-controller": VolumeProtectionController,
    "volumeattributesclass-protection-controller": AttributesClassProtectionController,
    "resourceclaim-controller": ResourceClaimController,
    "device-taint-eviction-controller": DeviceTaintEvictionController,
    "clusterrole-aggregation-controller": ClusterRoleAggregationController,
    "service-cidr-controller": ServiceCidrController,
    "service-lb-controller": LoadBalancerController,
    "ingress-cleanup-controller": IngressCleanupController,
    "managed-certificate-controller": ManagedCertificateController,
    "cloud-node-lifecycle-controller": CloudNodeLifecycleController,
    "cloud-load-balancer-controller": CloudLoadBalancerController,
    "certificatesigningrequest-signing-controller": CertificateSigningController,
    "certificatesigningrequest-cleaner-controller": CertificateCleaner,
    "legacy-serviceaccount-token-cleaner-controller": LegacyTokenCleaner,
    "addon-manager-controller": AddonManager,
    _BUNDLE_PUBLISHER: TrustBundlePublisher,
    "podcertificaterequest-cleaner-controller": pod_request_cleaner,
    "storage-version-migrator-controller": StorageVersionMigrator,
}

GATES: Mapping[str, Gate] = {
    _BUNDLE_PUBLISHER: Gate.CLUSTER_TRUST_BUNDLE,
    "podcertificaterequest-cleaner-controller": Gate.POD_CERTIFICATE_REQUEST,
    "storage-version-migrator-controller": Gate.STORAGE_VERSION_MIGRATOR,
}
"""The controllers that not every Kubernetes version has."""

OFF_BY_DEFAULT = frozenset({"bootstrap-signer-controller", "token-cleaner-controller"})
"""Controllers that `*` does not enable. Name them explicitly to use bootstrap tokens, as kubeadm does."""

# Pre-1.28 names that existing systemd units may still use.
ALIASES: Mapping[str, str] = {
    name.removesuffix("-controller"): name for name in CONTROLLERS
} | {"csrsigning": "certificatesigningrequest-signing-controller",
     "csrcleaner": "certificatesigningrequest-cleaner-controller", "nodeipam": "node-ipam-controller",
     "nodelifecycle": "node-lifecycle-controller", "garbagecollector": "garbage-collector-controller",
     "podgc": "pod-garbage-collector-controller", "endpoint": "endpoints-controller",
     "root-ca-cert-publisher": "root-ca-certificate-publisher-controller",
     "bootstrapsigner": "bootstrap-signer-controller", "tokencleaner": "token-cleaner-controller",
     "attachdetach": "persistentvolume-attach-detach-controller",
     "pvc-protection": "persistentvolumeclaim-protection-controller",
     "horizontalpodautoscaling": "horizontal-pod-autoscaler-controller",
     "pv-protection": "persistentvolume-protection-controller",
     "endpointslicemirroring": "endpointslice-mirroring-controller",
     "legacy-service-account-token-cleaner": "legacy-serviceaccount-token-cleaner-controller"}  # fmt: skip


def chosen_controllers(chosen: str, settings: ManagerSettings) -> dict[str, ControllerFactory]:
    """Return the controllers to run, omitting those that lack their feature or their settings (CIDRs, a CA)."""
    names = [entry.strip() for entry in chosen.split(",") if entry.strip()]
    named = {ALIASES.get(entry, entry) for entry in names if not entry.startswith("-")}
    disabled = {ALIASES.get(entry[1:], entry[1:]) for entry in names if entry.startswith("-")}
    unconfigured = {name for name, gate in GATES.items() if not enabled(gate)}
    if not (settings.allocate_node_cidrs and settings.cluster_cidr):
        unconfigured.add("node-ipam-controller")
    if settings.service_account_key_file is None:
        unconfigured.add("serviceaccount-token-controller")
    if settings.root_ca_file is None:
        unconfigured |= {
            "root-ca-certificate-publisher-controller",
            "cluster-info-publisher-controller",
            _BUNDLE_PUBLISHER,
        }
    if not settings.cloud:
        unconfigured |= {"cloud-node-lifecycle-controller", "cloud-load-balancer-controller"}
    if settings.addons_dir is None:
        unconfigured.add("addon-manager-controller")
    return {
        name: make
        for name, make in CONTROLLERS.items()
        if name not in disabled
        and name not in unconfigured
        and (name in named or ("*" in named and name not in OFF_BY_DEFAULT))
    }
