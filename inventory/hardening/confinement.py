"""The systemd directives that confine each service. See systemd.exec(5) and systemd.resource-control(5)."""

from collections.abc import Mapping
from typing import Final

Directives = Mapping[str, str]

CONTROLLER_MANAGER_USER: Final = "hanse-controller-manager"
SCHEDULER_USER: Final = "hanse-scheduler"
DNS_USER: Final = "hanse-dns"
INGRESS_USER: Final = "hanse-ingress"
INGRESS_CONTROLLER_GROUP: Final = "hanse-ingress-controller"

OPEN_FILES: Final[Directives] = {"LimitNOFILE": "65536"}

_SUPERVISED: Final[Directives] = {
    **OPEN_FILES,
    # Long enough that an overloaded or briefly paused host does not restart a healthy service.
    "WatchdogSec": "300",
    # The watchdog sends SIGABRT, and a core dump would contain keys and Secrets.
    "LimitCORE": "0",
}
_PROCESS: Final[Directives] = {
    "NoNewPrivileges": "yes",
    "LockPersonality": "yes",
    "RestrictNamespaces": "yes",
    "RestrictRealtime": "yes",
    "RestrictSUIDSGID": "yes",
    "SystemCallArchitectures": "native",
    "SystemCallFilter": "@system-service",
    # An older systemd also filters newer system calls. With this error, the C library falls back to the older ones.
    "SystemCallErrorNumber": "ENOSYS",
}
_SANDBOX: Final[Directives] = {
    **_PROCESS,
    "ProtectSystem": "strict",
    "ProtectHome": "yes",
    "PrivateTmp": "yes",
    "PrivateDevices": "yes",
    "ProtectControlGroups": "yes",
    "ProtectKernelModules": "yes",
}
_UNPRIVILEGED: Final[Directives] = {
    **_SANDBOX,
    "CapabilityBoundingSet": "",
    "ProtectKernelTunables": "yes",
    # The C library lists the host's addresses through netlink.
    "RestrictAddressFamilies": "AF_UNIX AF_INET AF_INET6 AF_NETLINK",
}


def _service(memory_percent: int) -> Directives:
    """Confine one of Hanse's own services. A share of the host's memory suits both small and large clusters."""
    return {**_UNPRIVILEGED, **_SUPERVISED, "MemoryMax": f"{memory_percent}%"}


def _capabilities(names: str) -> Directives:
    return {"AmbientCapabilities": names, "CapabilityBoundingSet": names}


UNITS: Final[Mapping[str, Directives]] = {
    # etcd sends no watchdog keep-alives, and its quota bounds its memory.
    "etcd.service": {**_UNPRIVILEGED, "ReadWritePaths": "/var/lib/etcd"},
    # It stops services through systemd, and moves etcd's data aside.
    "etcd-guard.service": {
        **_SANDBOX,
        "MemoryMax": "25%",
        "CapabilityBoundingSet": "CAP_DAC_OVERRIDE",
        "ReadWritePaths": "/run /var/lib/etcd -/var/lib/hanse-federation-dns",
    },
    "kube-apiserver.service": {**_service(75), "ReadWritePaths": "-/var/log/hanse"},
    "kube-controller-manager.service": {**_service(50), "User": CONTROLLER_MANAGER_USER},
    "kube-scheduler.service": {**_service(50), "User": SCHEDULER_USER},
    # The kubelet mounts volumes for the whole host, and memory-backed volumes are charged to it.
    "kubelet.service": _SUPERVISED,
    # It writes to the cgroups of Pods, and kills their processes.
    "lease-guard.service": {**_PROCESS, "MemoryMax": "25%", "CapabilityBoundingSet": "CAP_DAC_OVERRIDE CAP_KILL"},
    "kube-proxy.service": {
        **_SANDBOX,
        **_SUPERVISED,
        "MemoryMax": "40%",
        "CapabilityBoundingSet": "CAP_NET_ADMIN CAP_NET_BIND_SERVICE CAP_NET_RAW",
        "ReadWritePaths": "/etc/cni/net.d",
        "RuntimeDirectory": "hanse",
        "RuntimeDirectoryPreserve": "yes",
    },
    "cluster-dns.service": {
        **_service(25),
        "User": DNS_USER,
        **_capabilities("CAP_NET_ADMIN CAP_NET_BIND_SERVICE"),
    },
    "cluster-ingress.service": {
        **_service(40),
        # The shared user lets the controller signal HAProxy. The different group keeps HAProxy out of the controller's
        # entries in /proc, through which it could read the controller's key.
        "User": INGRESS_USER,
        "Group": INGRESS_CONTROLLER_GROUP,
        "StateDirectory": "hanse/ingress",
        "StateDirectoryMode": "0700",
    },
    "ingress-haproxy.service": {
        **_UNPRIVILEGED,
        "MemoryMax": "40%",
        "LimitCORE": "0",
        "User": INGRESS_USER,
        **_capabilities("CAP_NET_BIND_SERVICE"),
        "InaccessiblePaths": "/etc/kubernetes",
    },
    "hanse-bird.service": {**_SANDBOX, **OPEN_FILES, "ProtectSystem": "full", "MemoryMax": "25%"},
    "log-shipper.service": {**_SANDBOX, **_SUPERVISED},
    "hanse-prometheus.service": _UNPRIVILEGED,
    # Read-only mounts would falsify the file system metrics.
    "hanse-node-exporter.service": _PROCESS,
    "federation-apiserver.service": {**_service(75), "ReadWritePaths": "/var/lib/hanse-federation /var/log/hanse"},
    "federation-controller-manager.service": {**_service(50), "User": CONTROLLER_MANAGER_USER},
    "federation-dns.service": {**_service(25), **_capabilities("CAP_NET_BIND_SERVICE")},
    "api-address.service": {**_SANDBOX, **_SUPERVISED, "MemoryMax": "25%"},
}
"""Unit -> directives for its [Service] section. Each replaces a directive of the same name in the unit's template."""
