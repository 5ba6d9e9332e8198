"""Checks of the operating system, the kernel and cgroups. Pure."""

import itertools
import re
import shlex
from collections.abc import Iterator

from cluster.maintenance.packages.updaters import RISK
from inventory.model import Role
from provisioner.preflight.model import WARNING, Finding, HostChecks, Subject

MAX_CLOCK_SKEW = 2.0  # seconds; certificates are backdated by five minutes, but Leases and etcd need better
SLOW_ROUND_TRIP = 0.5  # seconds; a run makes about sixty round trips to each host
ARCHITECTURES = ("x86_64", "aarch64")
RHEL_FAMILY = ("rhel", "centos", "rocky", "almalinux", "ol")
DISTRIBUTIONS = {"debian": range(11, 14), "ubuntu": range(22, 100), **dict.fromkeys(RHEL_FAMILY, range(9, 10))}
"""The supported major versions, by the `ID` of os-release(5)."""
CONTAINER_TYPES = ("systemd-nspawn", "lxc", "docker", "podman")
"""Values of `systemd-detect-virt` for hosts that share the clock and the hardware of another machine."""
_DEBIAN_PACKAGES = {"useradd": "passwd", "systemctl": "systemd"}
_RHEL_PACKAGES = {"useradd": "shadow-utils", "systemctl": "systemd", "mount": "util-linux"}
_MIN_KERNEL = (5, 4)
_MIN_PROXY_KERNEL = (5, 6)
"""kube-proxy's nftables sets combine concatenations and intervals."""
_PROGRAM_DIRECTORIES = ("/opt/hanse/", "/opt/cni/", "/run/containerd/", "/var/lib/containerd/", "/var/lib/kubelet/")
FAPOLICYD_RULES = (
    *(f"allow perm=any all : dir={directory}" for directory in _PROGRAM_DIRECTORIES),
    "allow perm=open dir=/opt/hanse/ : all",  # a program that is started through the loader may otherwise open nothing
)
_FAPOLICYD_FILE = "/etc/fapolicyd/rules.d/25-hanse.rules"
"""It must sort before 30-patterns.rules, which denies starting a program through the loader."""
_NAMESPACES = ("cgroup", "ipc", "mnt", "net", "pid", "user", "uts")
_REQUIRED_CONTROLLERS = ("cpu", "memory", "pids")
_TIME_DAEMONS = frozenset({"chrony", "chronyd", "ntp", "ntpsec", "systemd-timesyncd", "openntpd"})
_SET_HOSTNAME = "Set a hostname with `hostnamectl set-hostname`."
_SYNCHRONIZE = "Set up time synchronization, for example with chrony or systemd-timesyncd."

CHECKS = HostChecks()


@CHECKS.register("os.systemd", "systemd is the init system", "Use a host that boots with systemd.", by_facts=True)
def _systemd(subject: Subject) -> Iterator[str]:
    if not subject.facts.systemd:
        yield "systemd is not the init system"


@CHECKS.register(
    "os.distribution",
    "the distribution is supported",
    "It may work. Debian 11 to 13, Ubuntu 22.04 and later, and the RHEL 9 family are supported.",
    WARNING,
    by_facts=True,
)
def _distribution(subject: Subject) -> Iterator[str]:
    major = subject.facts.os_version.partition(".")[0]
    if not major.isdigit() or int(major) not in DISTRIBUTIONS.get(subject.facts.os_id, ()):
        yield f"{subject.facts.os_name or 'the operating system'} is not a supported distribution"


@CHECKS.register("os.architecture", "the architecture is x86-64 or arm64", "Use x86-64 or arm64 hosts.", by_facts=True)
def _architecture(subject: Subject) -> Iterator[str]:
    if subject.facts.architecture not in ARCHITECTURES:
        yield f"the architecture {subject.facts.architecture} is not supported"


@CHECKS.register("os.programs", "required programs are installed", "Install the programs.", by_facts=True)
def _programs(subject: Subject) -> Iterator[Finding]:
    if missing := subject.facts.missing_programs:
        fix = ""
        if subject.facts.os_id in DISTRIBUTIONS:
            tool, names = (
                ("dnf", _RHEL_PACKAGES) if subject.facts.os_id in RHEL_FAMILY else ("apt-get", _DEBIAN_PACKAGES)
            )
            fix = f"Run `{tool} install {' '.join(sorted({names.get(name, name) for name in missing}))}` on the host."
        yield Finding(f"required programs are missing: {', '.join(missing)}", fix)


@CHECKS.register("os.failed-units", "no systemd unit has failed", "Check `systemctl --failed` on the host.", WARNING)
def _failed_units(subject: Subject) -> Iterator[str]:
    failed = [
        name for name in subject.examined["failed_units"] if name.removesuffix(".service") not in subject.facts.units
    ]
    if failed:
        yield f"units have failed: {', '.join(failed[:5])}"


@CHECKS.register("os.reboot", "no reboot is pending", "Reboot the host before it runs Pods.", WARNING)
def _reboot(subject: Subject) -> Iterator[str]:
    if subject.examined["reboot_required"]:
        yield "an update requires a reboot"


@CHECKS.register("os.updater", "no other program installs updates", "Turn off the automatic updater.", WARNING)
def _updater(subject: Subject) -> Iterator[Finding]:
    instead = "`provision os-update`" if subject.spec.federation else "a `maintenance_window` or `provision os-update`"
    for updater in subject.examined.updaters:
        fix = f"Run `{updater.off_command}` on the host, and install updates with {instead} instead."
        yield Finding(f"{updater.name} {RISK}", fix)


@CHECKS.register("os.hostname", "the hostname is a valid DNS name", _SET_HOSTNAME, WARNING)
def _hostname(subject: Subject) -> Iterator[str]:
    name = subject.examined["hostname"]
    if not re.fullmatch(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?", name):
        yield f'the hostname "{name}" is not a valid DNS name'


@CHECKS.register("os.localhost", "the hostname is not localhost", _SET_HOSTNAME, WARNING)
def _localhost(subject: Subject) -> Iterator[str]:
    if subject.examined["hostname"] in ("localhost", "localhost.localdomain", ""):
        yield "the hostname is localhost, which may not be unique"


@CHECKS.register("os.machine-id", "the machine ID is valid", "Run `systemd-machine-id-setup` on the host.")
def _machine_id(subject: Subject) -> Iterator[str]:
    if not re.fullmatch(r"[0-9a-f]{32}", subject.examined["machine_id"]):
        yield f'/etc/machine-id contains "{subject.examined["machine_id"][:40]}", which is not a valid machine ID'


@CHECKS.register("os.writable", "system directories are writable", "Mount the filesystem read-write.")
def _writable(subject: Subject) -> Iterator[str]:
    for folder, writable in sorted(subject.examined["writable"].items()):
        # Local machines mount the releases of the operator's machine read-only.
        shared = folder == "/opt/hanse/releases" and subject.is_installed
        if not writable and not shared:
            yield f"{folder} is not writable"


@CHECKS.register("os.parents", "services can enter their directories", "Let all users enter the directory.")
def _parents(subject: Subject) -> Iterator[Finding]:
    """Services that run as their own users would not start. Root's services do."""
    has_such_services = not subject.is_installed and subject.host.roles != {Role.NODE}
    for folder in subject.examined["closed_parents"] if has_such_services else ():
        yield Finding(
            f"the services' users cannot enter {folder}", f"Run `chmod o+x {shlex.quote(folder)}` on the host."
        )


@CHECKS.register("os.noexec", "programs can be executed", "Mount the filesystem without noexec.")
def _executable(subject: Subject) -> Iterator[str]:
    for folder in ("/opt/hanse/releases", "/var/lib", "/var/lib/containerd", "/var/lib/kubelet"):
        if "noexec" in subject.examined["mounts"][folder][1].split(","):
            yield f"{folder} is on a filesystem mounted noexec"


@CHECKS.register("os.nodev", "images can contain device files", "Mount the filesystem without nodev.", WARNING)
def _devices_allowed(subject: Subject) -> Iterator[str]:
    if "nodev" in subject.examined["mounts"]["/var/lib/containerd"][1].split(","):
        yield "/var/lib/containerd is on a filesystem mounted nodev, so device files in images do not work"


@CHECKS.register(
    "os.selinux",
    "the SELinux policy lets the services run",
    "Run `setenforce 0` on the host and set SELINUX=permissive in /etc/selinux/config.",
)
def _selinux(subject: Subject) -> Iterator[str]:
    if subject.examined["selinux"] == "1" and not subject.examined["selinux_unconfined_services"]:
        yield "SELinux is enforcing, and its policy has no unconfined_service_t domain for the cluster's services"


@CHECKS.register(
    "os.selinux-pods",
    "no Pod isolation is expected from SELinux",
    "Do not rely on SELinux to isolate Pods from each other or from the host.",
    WARNING,
)
def _selinux_pods(subject: Subject) -> Iterator[str]:
    if subject.examined["selinux"] == "1" and subject.examined["selinux_unconfined_services"]:
        yield "SELinux is enforcing, but Pods will run unconfined and their seLinuxOptions will have no effect"


@CHECKS.register(
    "os.fapolicyd",
    "fapolicyd lets the services run",
    f"Run `printf '%s\\n' {shlex.join(FAPOLICYD_RULES)} > {_FAPOLICYD_FILE} && fagenrules --load && "
    "systemctl restart fapolicyd` on the host.",
)
def _fapolicyd(subject: Subject) -> Iterator[str]:
    """The first rule that matches decides."""
    rules = subject.examined["fapolicyd"]
    allowing = list(itertools.takewhile(lambda rule: rule.startswith("allow"), rules))
    if allowing != rules and not subject.is_installed and not any("dir=/opt/hanse" in rule for rule in allowing):
        yield "fapolicyd is running and would deny the programs in /opt/hanse"


@CHECKS.register("access.root", "commands run as root", "Log in as root, or set `become: true` in the inventory.")
def _root(subject: Subject) -> Iterator[str]:
    if subject.examined["uid"] != 0:
        yield f"commands run as user {subject.examined['uid']}"


@CHECKS.register(
    "access.round-trip", "the SSH latency is low", "Check the network to the host, or use a closer bastion.", WARNING
)
def _round_trip(subject: Subject) -> Iterator[str]:
    if subject.examined.round_trip >= SLOW_ROUND_TRIP:
        yield f"commands take {subject.examined.round_trip:.1f} s"


@CHECKS.register("clock.skew", "the clock matches this machine's", _SYNCHRONIZE, by_facts=True)
def _clock_skew(subject: Subject) -> Iterator[str]:
    if abs(subject.facts.clock_skew) > MAX_CLOCK_SKEW:
        yield f"the clock differs from this machine's by {subject.facts.clock_skew:+.1f} s"


@CHECKS.register("clock.synchronised", "the clock is synchronized", _SYNCHRONIZE, WARNING)
def _check_time_sync(subject: Subject) -> Iterator[str]:
    has_daemon = _TIME_DAEMONS.intersection(subject.examined["units"])
    if subject.examined["virtual"] not in CONTAINER_TYPES and not (
        subject.examined["clock_synchronized"] or has_daemon
    ):
        yield "no time synchronization service is running"


@CHECKS.register("kernel.version", "the kernel is recent enough", "Use Linux 5.6 or later.")
def _kernel(subject: Subject) -> Iterator[str]:
    match = re.match(r"(\d+)\.(\d+)", subject.examined["kernel"])
    runs_proxy = subject.host.has(Role.NODE) and subject.host.runs_kube_proxy
    if not match or (int(match[1]), int(match[2])) < (_MIN_PROXY_KERNEL if runs_proxy else _MIN_KERNEL):
        yield f"kernel {subject.examined['kernel']} is too old"


@CHECKS.register(
    "kernel.overlay", "the kernel supports overlayfs", "Use a kernel with the overlay module (`modprobe overlay`)."
)
def _overlay(subject: Subject) -> Iterator[str]:
    # /proc/filesystems does not list a module until it is loaded.
    if "overlay" not in subject.examined["filesystems"] and "overlay" not in subject.examined["loadable_modules"]:
        yield "the kernel has no overlay filesystem, neither built in nor as a loadable module"


@CHECKS.register(
    "kernel.btrfs", "the kernel supports Btrfs", "Use a kernel with the btrfs module (`modprobe btrfs`).", WARNING
)
def _btrfs(subject: Subject) -> Iterator[str]:
    known = (*subject.examined["filesystems"], *subject.examined["loadable_modules"])
    if subject.host.has(Role.NODE) and "btrfs" not in known:
        default = "; the whole cluster's default class becomes local" * (subject.spec.storage_class != "local")
        yield (
            "the kernel has no Btrfs, so claims on this node get no recovery points and no replicas, and the backup of "
            f"a running database there is consistent only with hooks or a stop{default}"
        )


@CHECKS.register(
    "kernel.nf-tables", "the kernel supports nftables", "Use a kernel with the nf_tables module (`modprobe nf_tables`)."
)
def _nf_tables(subject: Subject) -> Iterator[str]:
    if not subject.examined["nf_tables"]:
        yield "the kernel has no nf_tables"


@CHECKS.register(
    "kernel.conntrack",
    "the kernel supports connection tracking",
    "Use a kernel with the nf_conntrack module (`modprobe nf_conntrack`).",
)
def _conntrack(subject: Subject) -> Iterator[str]:
    loaded = subject.examined.setting("net/netfilter/nf_conntrack_max") is not None
    if not loaded and "nf_conntrack" not in subject.examined["loadable_modules"] and not subject.examined["nf_tables"]:
        yield "the kernel has no connection tracking"


def _require_link(kind: str) -> None:
    fix = f"Use a kernel with the {kind} module (`modprobe {kind}`)."

    @CHECKS.register(f"kernel.{kind}", f"the kernel supports {kind} interfaces", fix)
    def check(subject: Subject) -> Iterator[str]:
        if not subject.examined["links"].get(kind):
            yield f"the kernel cannot create a {kind} interface"


_require_link("veth")
_require_link("bridge")
_require_link("vxlan")


@CHECKS.register("kernel.namespaces", "the kernel supports namespaces", "Use a kernel with all namespaces.")
def _namespaces(subject: Subject) -> Iterator[str]:
    if missing := sorted(set(_NAMESPACES) - set(subject.examined["namespaces"])):
        yield f"the kernel has no namespaces for {', '.join(missing)}"


@CHECKS.register("kernel.seccomp", "the kernel supports seccomp", "Use a kernel with seccomp filters.")
def _seccomp(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.NODE) and not subject.examined["seccomp"]:
        yield "the kernel has no seccomp filters, so no container with the RuntimeDefault profile can start"


@CHECKS.register(
    "kernel.rp-filter",
    "reverse path filtering is not strict",
    "Hanse turns it off, because it drops replies to Pods that take another route. To keep it on an interface that "
    "Pods and Services do not use, add `net.ipv4.conf.NAME.rp_filter: 1` to `sysctls` in the inventory.",
    WARNING,
)
def _reverse_path(subject: Subject) -> Iterator[str]:
    values = subject.examined["rp_filter"]
    strict = [
        name
        for name, value in sorted(values.items())
        if name not in ("all", "default", "lo") and max(value, values["all"]) == "1"
        if f"net.ipv4.conf.{name}.rp_filter" not in subject.host.settings.sysctls
    ]
    if strict:
        yield f"rp_filter is strict on {', '.join(strict[:5])}{' and others' if strict[5:] else ''}"


@CHECKS.register(
    "kernel.ipv6", "IPv6 is enabled if the host uses it", "Run `sysctl net.ipv6.conf.all.disable_ipv6=0` on the host."
)
def _ipv6(subject: Subject) -> Iterator[str]:
    address = next((address for address in subject.host.addresses if ":" in address), "")
    if address and subject.examined.setting("net/ipv6/conf/all/disable_ipv6") != 0:
        yield f"the host's address is {address}, but IPv6 is disabled"


@CHECKS.register(
    "kernel.local-ports",
    "ephemeral ports do not overlap service ports",
    "Run `sysctl net.ipv4.ip_local_port_range='32768 60999'` on the host.",
    WARNING,
)
def _local_ports(subject: Subject) -> Iterator[str]:
    first = subject.examined.setting("net/ipv4/ip_local_port_range")
    if first is not None and first <= 10259:
        yield f"ephemeral ports start at {first} and overlap the ports of the cluster's services"


def _require_sysctl(setting: str, minimum: int, consequence: str) -> None:
    key = setting.replace("/", ".")
    check_id = f"kernel.{setting.rpartition('/')[2].replace('_', '-')}"

    @CHECKS.register(check_id, f"{key} is large enough", f"Run `sysctl {key}={minimum}` on the host.", WARNING)
    def check(subject: Subject) -> Iterator[str]:
        value = subject.examined.setting(setting)
        if value is not None and value < minimum:
            yield f"{key} is {value}, {consequence}"


_require_sysctl("kernel/pid_max", 32768, "which is low for a host that runs Pods")
_require_sysctl("kernel/threads-max", 10000, "which is low for a host that runs Pods")
_require_sysctl("fs/file-max", 100_000, "which is low for a host that runs Pods")
_require_sysctl("fs/inotify/max_user_instances", 128, "which the kubelet and log readers can exhaust")
_require_sysctl("fs/inotify/max_user_watches", 8192, "which log readers can exhaust")
_require_sysctl("net/netfilter/nf_conntrack_max", 32768, "and further connections are dropped")
_require_sysctl("net/core/somaxconn", 128, "which is low for the API server's listen backlog")
_require_sysctl("kernel/random/entropy_avail", 128, "which is low for generating keys")


@CHECKS.register(
    "cgroup.controllers",
    "the cpu, memory and pids cgroup controllers are enabled",
    "Enable the cpu, memory and pids cgroup controllers on the kernel command line.",
)
def _controllers(subject: Subject) -> Iterator[str]:
    if missing := sorted(set(_REQUIRED_CONTROLLERS) - set(subject.examined["controllers"])):
        yield f"cgroup controllers are missing: {', '.join(missing)}"


@CHECKS.register(
    "cgroup.cpuset",
    "the cpuset cgroup controller is enabled",
    "Enable the cpuset cgroup controller on the kernel command line.",
    WARNING,
)
def _cpuset(subject: Subject) -> Iterator[str]:
    if "cpuset" not in subject.examined["controllers"]:
        yield "the cpuset cgroup controller is missing"
