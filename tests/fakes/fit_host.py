"""The preflight report of a host that passes all checks."""

from typing import Any

GIB = 1024**3
FOLDERS = (
    "/",
    "/etc",
    "/opt/hanse/releases",
    "/var/lib",
    "/var/lib/containerd",
    "/var/lib/kubelet",
    "/var/lib/etcd",
    "/var/log",
    "/run",
    "/tmp",
)
FIT: dict[str, Any] = {
    "kernel": "6.1.0-18-amd64", "hostname": "one", "uid": 0, "machine_id": "a" * 32, "product_uuid": "uuid-one",
    "virtual": "kvm", "cpus": 2, "load": 0.2, "uptime": 900.0, "memory_available": 3 * GIB,
    "filesystems": ["ext4", "overlay"], "namespaces": ["cgroup", "ipc", "mnt", "net", "pid", "user", "uts"],
    "controllers": ["cpu", "cpuset", "memory", "pids"], "seccomp": True,
    "settings": {"kernel/pid_max": "4194304", "net/ipv4/ip_local_port_range": "32768 60999",
                 "net/netfilter/nf_conntrack_max": "65536"},
    "mounts": {folder: ["ext4", "rw,relatime"] for folder in FOLDERS}, "writable": dict.fromkeys(FOLDERS, True),
    "inodes": dict.fromkeys(FOLDERS, 0.9), "free": dict.fromkeys(FOLDERS, 10 * GIB), "fsync": {"/var/lib/etcd": 0.004},
    "links": {"veth": True, "bridge": True, "vxlan": True}, "nf_tables": True, "udp": {},
    "devices": [{"name": "eth0", "mtu": 1500, "mac": "52:54:00:00:00:01", "state": "UP"}],
    "routes": [["default", "eth0"], ["10.89.0.0/24", "eth0"]], "resolvers": ["10.0.0.1"],
    "units": ["systemd-timesyncd"],
    "system_state": "running", "failed_units": [], "clock_synchronized": True, "selinux": "", "reboot_required": False,
    "mount_obstacles": [], "foreign_files": [],
    "remains": [], "loadable_modules": [], "ufw": None, "firewalld": None, "selinux_unconfined_services": False,
}  # fmt: skip
