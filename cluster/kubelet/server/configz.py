"""/configz: the effective settings, rendered as a KubeletConfiguration."""

from cluster.kubelet.configuration import CHOICES, FILE_DURATIONS, FILE_FIELDS, KubeletSettings
from cluster.kubelet.node.eviction_signals import Signal
from cluster.machinery.objects import Object


def configz(settings: KubeletSettings) -> Object:
    names = {**FILE_FIELDS, **{file_field: setting for file_field, (setting, _) in CHOICES.items()}}
    own = {Signal.MEMORY.value: settings.eviction_memory, Signal.NODEFS.value: settings.eviction_disk}
    return {
        "kubeletconfig": {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            **{file_field: getattr(settings, setting) for file_field, setting in names.items()},
            **{name: f"{getattr(settings, setting):g}s" for name, setting in FILE_DURATIONS.items()},
            "containerLogMaxSize": _binary(settings.log_max_size),
            "cgroupsPerQOS": True,
            "readOnlyPort": 0,
            "authentication": {
                "anonymous": {"enabled": settings.anonymous_auth},
                "webhook": {"enabled": bool(settings.kubeconfig)},
                "x509": {"clientCAFile": settings.client_ca_file},
            },
            "authorization": {"mode": settings.authorization_mode},
            "clusterDNS": list(settings.cluster_dns),
            "allowedUnsafeSysctls": list(settings.allowed_unsafe_sysctls),
            "registerWithTaints": list(settings.taints),
            "shutdownGracePeriodByPodPriority": [
                {"priority": priority, "shutdownGracePeriodSeconds": seconds}
                for priority, seconds in settings.shutdown_periods
            ],
            "crashLoopBackOff": {"maxContainerRestartPeriod": f"{settings.max_restart_wait:g}s"},
            "evictionHard": own | {str(signal): amount for signal, amount in settings.eviction_hard.items()},
            "evictionSoft": dict(settings.eviction_soft),
            "evictionSoftGracePeriod": {name: f"{time:g}s" for name, time in settings.eviction_soft_grace.items()},
            "evictionMinimumReclaim": dict(settings.eviction_minimum_reclaim),
            "evictionMaxPodGracePeriod": settings.eviction_max_grace,
            "evictionPressureTransitionPeriod": f"{settings.eviction_transition:g}s",
            "cpuManagerPolicyOptions": dict.fromkeys(sorted(settings.cpu_options), "true"),
            "cpuManagerReconcilePeriod": f"{settings.cpu_reconcile_interval:g}s",
            "reservedSystemCPUs": settings.reserved_cpus,
            "reservedMemory": [
                {"numaNode": node, "limits": {"memory": str(size)}} for node, size in settings.reserved_memory.items()
            ],
        }
    }


def _binary(size: int) -> str:
    units = (("Gi", 30), ("Mi", 20), ("Ki", 10), ("", 0))
    return next(f"{size >> shift}{unit}" for unit, shift in units if size % (1 << shift) == 0)
