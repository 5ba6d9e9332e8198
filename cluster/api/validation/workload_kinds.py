"""The validators for the core, apps, batch, autoscaling and policy API groups."""

from collections.abc import Mapping

from cluster.api.validation import core_objects, events, nodes, quotas
from cluster.api.validation.networking import endpoints, services
from cluster.api.validation.pods import pod_resize, pod_status, pods
from cluster.api.validation.pods.pod_spec import validate_template
from cluster.api.validation.rules import Check, Errors, UpdateCheck, mapping
from cluster.api.validation.storage import persistent_claims, persistent_volumes
from cluster.api.validation.workloads import (
    autoscaling,
    batch,
    disruption_budgets,
    job_status,
    workload_status,
    workloads,
)
from cluster.machinery.objects import Object

_APPS, _SCALING = "apps", "autoscaling"


def _pod_template(obj: Object) -> Errors:
    return validate_template("template", mapping(obj, "template"))


CREATE: Mapping[tuple[str, str], Check] = {
    ("", "Pod"): pods.validate_pod,
    ("", "PodTemplate"): _pod_template,
    ("", "ReplicationController"): workloads.validate_replication_controller,
    ("", "Service"): services.validate_service,
    ("", "Endpoints"): endpoints.validate_endpoints,
    ("", "ConfigMap"): core_objects.validate_config_map,
    ("", "Secret"): core_objects.validate_secret,
    ("", "Binding"): core_objects.validate_binding,
    ("", "Namespace"): nodes.validate_namespace,
    ("", "Node"): nodes.validate_node,
    ("", "ResourceQuota"): quotas.validate_quota,
    ("", "LimitRange"): quotas.validate_limit_range,
    ("", "Event"): events.validate_event,
    ("events.k8s.io", "Event"): events.validate_event,
    ("", "PersistentVolume"): persistent_volumes.validate_volume,
    ("", "PersistentVolumeClaim"): persistent_claims.validate_claim,
    (_APPS, "Deployment"): workloads.validate_deployment,
    (_APPS, "ReplicaSet"): workloads.validate_replica_set,
    (_APPS, "StatefulSet"): workloads.validate_stateful_set,
    (_APPS, "DaemonSet"): workloads.validate_daemon_set,
    (_APPS, "ControllerRevision"): workloads.validate_controller_revision,
    ("batch", "Job"): batch.validate_job,
    ("batch", "CronJob"): batch.validate_cron_job,
    (_SCALING, "HorizontalPodAutoscaler"): autoscaling.validate_autoscaler,
    ("policy", "PodDisruptionBudget"): disruption_budgets.validate_disruption_budget,
}

UPDATE: Mapping[tuple[str, str], UpdateCheck] = {
    ("", "Pod"): pods.validate_pod_update,
    ("", "Service"): services.validate_service_update,
    ("", "Endpoints"): endpoints.validate_endpoints_update,
    ("", "ConfigMap"): core_objects.validate_config_map_update,
    ("", "Secret"): core_objects.validate_secret_update,
    ("", "Namespace"): nodes.validate_namespace_update,
    ("", "Node"): nodes.validate_changed_node,
    ("", "ResourceQuota"): quotas.validate_quota_update,
    ("", "Event"): events.validate_event_update,
    ("events.k8s.io", "Event"): events.validate_event_update,
    ("", "PersistentVolume"): persistent_volumes.validate_volume_update,
    ("", "PersistentVolumeClaim"): persistent_claims.validate_claim_update,
    (_APPS, "Deployment"): workloads.validate_deployment_update,
    (_APPS, "ReplicaSet"): workloads.validate_replica_set_update,
    (_APPS, "StatefulSet"): workloads.validate_stateful_set_update,
    (_APPS, "DaemonSet"): workloads.validate_daemon_set_update,
    (_APPS, "ControllerRevision"): workloads.validate_controller_revision_update,
    ("batch", "Job"): batch.validate_job_update,
    ("batch", "CronJob"): batch.validate_cron_job_update,
    (_SCALING, "HorizontalPodAutoscaler"): autoscaling.validate_autoscaler,
}

SUBRESOURCES: Mapping[tuple[str, str, str], UpdateCheck] = {
    ("", "Pod", "ephemeralcontainers"): pods.validate_ephemeral_update,
    ("", "Pod", "resize"): pod_resize.validate_resize,
    ("", "Pod", "status"): pod_status.validate_pod_status,
    ("", "Service", "status"): services.validate_service_status,
    ("", "Namespace", "status"): nodes.validate_namespace_status,
    ("", "Namespace", "finalize"): nodes.validate_namespace_finalizers,
    ("", "Node", "status"): nodes.validate_node_update,
    ("", "ResourceQuota", "status"): quotas.validate_quota_status,
    ("", "PersistentVolumeClaim", "status"): persistent_claims.validate_claim_status,
    ("", "ReplicationController", "status"): workload_status.validate_workload_status,
    (_APPS, "Deployment", "status"): workload_status.validate_workload_status,
    (_APPS, "ReplicaSet", "status"): workload_status.validate_workload_status,
    (_APPS, "StatefulSet", "status"): workload_status.validate_workload_status,
    (_APPS, "DaemonSet", "status"): workload_status.validate_workload_status,
    (_SCALING, "HorizontalPodAutoscaler", "status"): workload_status.validate_workload_status,
    ("batch", "Job", "status"): job_status.validate_job_status,
    ("policy", "PodDisruptionBudget", "status"): disruption_budgets.validate_disruption_budget_status,
}
"""Validators for subresource updates, by `(group, kind, subresource)`."""

METADATA_VALIDATION_COUNT: Mapping[tuple[str, str], int] = {
    **dict.fromkeys(
        [("", kind) for kind in ("ConfigMap", "Secret", "ServiceAccount", "Endpoints", "Node", "Namespace")], 2
    ),
    ("", "PersistentVolume"): 2,
    ("", "PersistentVolumeClaim"): 2,
    (_APPS, "ControllerRevision"): 2,
    ("batch", "Job"): 2,
    ("", "Event"): 0,
    ("policy", "PodDisruptionBudget"): 0,
}
"""How many times upstream runs create-time metadata validation on an update, for kinds where it is not once."""
