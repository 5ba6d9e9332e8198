"""The state of the simulated hosts, and the rules by which their services start and reach each other."""

import json
import re
import sys
import time
from dataclasses import dataclass, field
from typing import Any

from tests.operators.simulated.trust import Identity, is_accepted

AUTHORIZED_KEYS = "/root/.ssh/authorized_keys"
PKI = "/etc/kubernetes/pki"
UNITS = "/etc/systemd/system"
RELEASES = "/opt/hanse/releases"
CURRENT = "/opt/hanse/current"
"""A file with the digest, in place of the link."""
RECORD = "/var/lib/hanse/files/roles.json"
ETCD_DATA = "/var/lib/etcd"
MEMBER_FILE = "member/wal/0.wal"
"""Holds the ID of the member whose data the directory contains."""
METRICS = "/var/lib/hanse/prometheus/wal"
"""Holds the name of the host on which Prometheus began to collect them."""
NEXT_START = "/run/hanse-etcd-start.env"
BOOT_ID, REBOOT_REQUIRED = "/proc/sys/kernel/random/boot_id", "/run/reboot-required"
NODES = "/api/v1/nodes"
CLIENT_UNITS = ("kubelet", "kube-controller-manager", "kube-scheduler")
OLD_RELEASE = "0" * 16
"""A release that serves only Kubernetes 1.36."""
_KEY_PAIRS = {
    "etcd": ("etcd/server", "etcd/peer"),
    "kube-apiserver": ("apiserver", "apiserver-etcd-client", "apiserver-kubelet-client", "front-proxy-client"),
    "kube-controller-manager": ("ca", "controller-manager", "controller-manager-server"),
    "kube-scheduler": ("scheduler", "scheduler-server"),
    "kubelet": ("kubelet-client", "kubelet-server"),
    "kube-proxy": ("kube-proxy",),
    "cluster-dns": ("cluster-dns",),
    "cluster-ingress": ("cluster-ingress",),
    "hanse-prometheus": ("prometheus", "prometheus-server"),
}
"""A unit fails to start without its certificates and keys."""


class NotSimulatedError(BaseException):
    """The provisioner did something that the model must learn. No handler of the provisioner may catch it."""


class Killed(BaseException):
    """Unwinds a run of `provision` that has been killed."""


@dataclass
class Process:
    unit_file: bytes
    started: int
    is_ready: bool
    authorities: bytes = b""
    """The CAs that etcd read when it started."""
    is_relayed: bool = False
    """Whether etcd dials its peers through the host's relay."""

    @property
    def version(self) -> str:
        flag = re.search(rb"--emulated-version=([0-9.]+)", self.unit_file)
        return flag[1].decode() if flag else "1.36"


@dataclass
class Volume:
    numbers: list[int] = field(default_factory=list)
    copies: dict[str, tuple[int, ...]] = field(default_factory=dict)


@dataclass(eq=False)
class Host:
    name: str
    address: str
    number: int
    is_on: bool = True
    key: str = ""
    """The SSH host key. Without one, every login accepts the host."""
    relay_routes: dict[str, str] = field(default_factory=dict)
    """Those of the relay for etcd, while it runs."""
    clock_skew: float = 0
    boots: int = 0
    has_update: bool = False
    """Whether its repository has an update, which requires a reboot."""
    is_half_configured: bool = False
    has_dead_repository: bool = False
    lock_holder: str = ""
    """Who has the host's lock, other than the current run of `provision`."""
    files: dict[str, bytes] = field(default_factory=dict)
    earlier_ca: str = ""
    """The CA that the host had before it was reinstalled."""
    unmounted_files: dict[str, bytes] = field(default_factory=dict)
    """Those on etcd's disk, while it is not mounted."""
    free: dict[str, int] = field(default_factory=dict)
    """The free bytes of the directories that are nearly full."""
    wanted: set[str] = field(default_factory=set)
    """The units that systemd keeps starting."""
    processes: dict[str, Process] = field(default_factory=dict)
    stopped_helpers: set[str] = field(default_factory=set)
    volumes: dict[str, Volume] = field(default_factory=dict)
    replicas: dict[str, tuple[int, ...]] = field(default_factory=dict)

    def below(self, path: str) -> list[str]:
        return [name for name in self.files if name == path or name.startswith(f"{path}/")]

    def remove(self, *paths: str) -> None:
        for name in [name for path in paths for name in self.below(path)]:
            del self.files[name]

    def text(self, path: str) -> str:
        return self.files.get(path, b"").decode()

    def pki(self, name: str) -> bytes:
        return self.files.get(f"{PKI}/{name}", b"")

    def identity(self, stem: str) -> Identity:
        return Identity(self.pki(f"{stem}.crt"), self.pki(f"{stem}.key"))

    @property
    def api_unit(self) -> str:
        return "federation-apiserver" if f"{UNITS}/federation-apiserver.service" in self.files else "kube-apiserver"

    def is_active(self, unit: str) -> bool:
        return unit in self.processes and self.processes[unit].is_ready

    def stop(self, unit: str) -> None:
        self.wanted.discard(unit)
        self.processes.pop(unit, None)

    def power_off(self) -> None:
        self.is_on, self.wanted, self.processes = False, set(), {}
        self.remove("/run")
        self.lock_holder, self.relay_routes = "", {}

    def power_on(self) -> None:
        if not self.is_on:
            self.is_on, self.boots = True, self.boots + 1
            self.wanted = {path.rpartition("/")[2].removesuffix(".service") for path in self.below(UNITS)}


@dataclass(eq=False)
class Member:
    id: int
    etcd: "Etcd"
    address: str
    """The address that the other members dial."""
    name: str = ""
    """Empty until the member has started."""
    is_learner: bool = False
    port: str = "2380"

    @property
    def peer_url(self) -> str:
        return f"https://{self.address}:{self.port}"


@dataclass(eq=False)
class Etcd:
    """One etcd cluster. Replication takes no time."""

    id: int
    members: list[Member] = field(default_factory=list)
    guard_keys: dict[str, str] = field(default_factory=dict)
    """The guards are not simulated, so an excluded host runs its earlier store until the operator acts."""
    objects: dict[str, Any] = field(default_factory=dict)
    """By their path in the API. A write replaces the value."""
    revision: int = 1
    leader: Member | None = None

    def put(self, path: str, obj: dict[str, Any]) -> dict[str, Any]:
        self.revision += 1
        self.objects[path] = {**obj, "metadata": {**obj["metadata"], "resourceVersion": str(self.revision)}}
        return self.objects[path]


class World:
    def __init__(self) -> None:
        self.now = 1_800_000_000.0
        """The true time between commands."""
        self.operator_skew = 0.0
        self.round_trip = 0.001
        """Seconds between any two hosts."""
        self.hosts: dict[str, Host] = {}
        """By address."""
        self.members: dict[int, Member] = {}
        self.etcd_clusters: dict[str, Etcd] = {}
        """By their token and first members."""
        self.acknowledged: dict[str, list[int]] = {}
        """The writes of the databases, by claim."""
        self.exposed: set[str] = set()
        """The claims whose only copy was on a host that has been lost since the cluster was last healthy."""
        self.forgotten: set[str] = set()
        """The new volumes of the moves whose record was lost with the only etcd member."""
        self.is_killed = False
        self.not_simulated: list[str] = []
        self.metrics = ""
        """More samples on the metrics page of every API server."""
        self.pod_denial: tuple[int, str, str] | None = None
        """The code, reason and message with which admission rejects every new Pod."""
        self.skew_violations: list[str] = []
        self.broken: set[tuple[str, str, str]] = set()
        """The host, the unit, and the Kubernetes version or the release of each service that cannot start."""
        self.reported_addresses: dict[str, str] = {}
        """The address in a Node's status, by name. The other Nodes have none."""
        self._numbers = iter(range(1, sys.maxsize))  # unlike itertools.count, it can be copied
        self._is_settled = False

    def add_host(self, name: str, address: str) -> Host:
        self.hosts[address] = Host(name, address, next(self._numbers))
        return self.hosts[address]

    def named(self, name: str) -> Host:
        [host] = [host for host in self.hosts.values() if host.name == name]
        return host

    def time_on(self, host: Host) -> float:
        return time.time() - self.operator_skew + host.clock_skew

    def unknown(self, what: str) -> NotSimulatedError:
        self.not_simulated.append(what)
        return NotSimulatedError(f"{what}: add it to tests/operators/simulated/")

    def require_alive(self) -> None:
        if self.is_killed:
            raise Killed

    def changed(self) -> None:
        self._is_settled = False

    def settle(self) -> None:
        """Let the services react to the changes since the last call."""
        if self._is_settled:
            return
        self._is_settled = True
        hosts = list(self.hosts.values())
        for host in hosts:
            for unit in sorted(host.wanted - host.processes.keys()):
                self._start(host, unit)
        for host in (host for host in hosts if "etcd" in host.processes):
            member = self.member_on(host)
            if member is None or member not in member.etcd.members:
                del host.processes["etcd"]
            elif not host.is_active("etcd") and self.has_quorum(host):
                host.processes["etcd"].is_ready = True
                host.remove(NEXT_START)
        for host in hosts:
            if host.api_unit in host.processes and self.storage_of(host):
                host.processes[host.api_unit].is_ready = True
        self._report_nodes()
        self._check_skew()

    def _check_skew(self) -> None:
        running = [(host, *entry) for host in self.hosts.values() for entry in host.processes.items()]
        servers = {host.address: process.version for host, unit, process in running if unit == "kube-apiserver"}
        self.skew_violations += [
            f"{unit} on {host.name} is newer than the API server at {address}"
            for host, unit, process in running
            if unit in CLIENT_UNITS
            for address in addresses_in(host.text("/etc/kubernetes/kubelet.conf"))
            if process.version > servers.get(address, process.version)
        ]

    def _start(self, host: Host, unit: str) -> None:
        unit_file = host.files.get(f"{UNITS}/{unit}.service")
        if not unit_file or not host.below(f"{RELEASES}/{release_of(unit_file)}"):
            return
        if not all(host.pki(f"{stem}.crt") and host.pki(f"{stem}.key") for stem in _KEY_PAIRS.get(unit, ())):
            return
        if unit == "etcd" and addresses_in(unit_file.decode()) != [host.address]:
            return  # it cannot listen
        if unit == "etcd" and not self.member_on(host) and not self._join(host):
            return
        if unit == "hanse-prometheus":
            host.files.setdefault(METRICS, host.name.encode())
        is_ready = unit not in ("etcd", host.api_unit)
        process = Process(unit_file, next(self._numbers), is_ready, host.pki("etcd/ca.crt"))
        if unit == "etcd" and "HTTPS_PROXY=" in host.text(NEXT_START):
            process.is_relayed, process.unit_file = True, b"HANSE_INPUTS=relayed\n" + unit_file
        is_broken = any((host.name, unit, what) in self.broken for what in (process.version, release_of(unit_file)))
        if not is_broken:
            host.processes[unit] = process

    def _join(self, host: Host) -> bool:
        """Give a member without data its first data, as etcd does. Return whether that is possible."""
        listed = host.text(NEXT_START if peers_in(host.text(NEXT_START)) else "/etc/kubernetes/etcd.env")
        peers = peers_in(listed)
        if "ETCD_INITIAL_CLUSTER_STATE=new" in host.text(NEXT_START):
            candidates = [self.bootstrap(listed, peers).members]
        else:
            others = [self.hosts[address] for address in peers.values() if address in self.hosts]
            candidates = [self.member_on(other).etcd.members for other in others if self.has_quorum(other)]
        for members in candidates:
            for member in members:
                is_same_list = {known.address for known in members} == set(peers.values())
                if member.address == host.address and not member.name and is_same_list:
                    member.name = host.name
                    host.files[f"{ETCD_DATA}/{MEMBER_FILE}"] = str(member.id).encode()
                    return True
        return False

    def bootstrap(self, token: str, peers: dict[str, str]) -> Etcd:
        """Return the cluster that members form when they start with this token and these peers."""
        key = json.dumps([token, sorted(peers.items())])
        if key not in self.etcd_clusters:
            etcd = self.etcd_clusters[key] = Etcd(len(self.etcd_clusters) + 1)
            etcd.objects["/api/v1/namespaces/kube-system"] = {
                "metadata": {"name": "kube-system", "resourceVersion": "1"}
            }
            for address in peers.values():
                self.add_member(etcd, address)
        return self.etcd_clusters[key]

    def add_member(self, etcd: Etcd, address: str, *, is_learner: bool = False) -> None:
        member = Member(next(self._numbers), etcd, address, is_learner=is_learner)
        self.members[member.id] = member
        etcd.members.append(member)

    def member_on(self, host: Host, directory: str = ETCD_DATA) -> Member | None:
        return self.members.get(int(host.text(f"{directory}/{MEMBER_FILE}") or 0))

    def host_of(self, member: Member) -> Host | None:
        """Return the host on which the member is running."""
        running = (host for host in self.hosts.values() if "etcd" in host.processes)
        return next((host for host in running if self.member_on(host) is member), None)

    def has_quorum(self, host: Host) -> bool:
        """Return whether the host's member is running and connected to a majority."""
        member = self.member_on(host)
        if member is None or "etcd" not in host.processes or member not in member.etcd.members:
            return False
        voters = [self.host_of(other) for other in member.etcd.members if not other.is_learner]
        reached = [peer for peer in voters if peer is host or (peer and self._are_peers(host, peer))]
        return 2 * len(reached) > len(voters)

    def _are_peers(self, first: Host, second: Host) -> bool:
        """As with etcd, it is enough that one of the two can dial the other."""
        pairs = ((first, second), (second, first))
        is_trusted = all(self.etcd_accepts(to, of.identity("etcd/peer")) for to, of in pairs)
        return is_trusted and any(self._dials(of, to) for to, of in pairs)

    def _dials(self, host: Host, peer: Host) -> bool:
        url = self.member_on(peer).peer_url
        if host.processes["etcd"].is_relayed:
            url = host.relay_routes.get(url, "")
        return addresses_in(url) == [peer.address]

    def etcd_accepts(self, host: Host, identity: Identity) -> bool:
        authorities = host.processes["etcd"].authorities
        return is_accepted(identity, authorities, self.time_on(host), host.pki("etcd/ca.crl"))

    def reaches_etcd(self, client: Host, certificate: str, server: Host | None) -> bool:
        return (
            server is not None
            and "etcd" in server.processes
            and self.etcd_accepts(server, client.identity(certificate))
            and is_accepted(server.identity("etcd/server"), client.pki("etcd/ca.crt"), self.time_on(client))
        )

    def storage_of(self, master: Host) -> Etcd | None:
        """Return the etcd cluster that the master's API server can use."""
        for address in addresses_in(master.text("/etc/kubernetes/etcd-servers.env")):
            server = self.hosts.get(address)
            if self.reaches_etcd(master, "apiserver-etcd-client", server) and self.has_quorum(server):
                member = self.member_on(server)
                if not member.is_learner:
                    return member.etcd
        return None

    def reaches_api(self, identity: Identity, authorities: bytes, now: float, master: Host | None) -> bool:
        return (
            master is not None
            and master.is_active(master.api_unit)
            and is_accepted(master.identity("apiserver"), authorities, now)
            and is_accepted(identity, master.pki("ca.crt"), self.time_on(master))
        )

    def _report_nodes(self) -> None:
        """A Node is Ready exactly while its kubelet reports. The grace period is left out."""
        masters = [host for host in self.hosts.values() if host.is_active("kube-apiserver")]
        storages = {master: etcd for master in masters if (etcd := self.storage_of(master))}
        reporting: dict[Etcd, set[str]] = {etcd: set() for etcd in storages.values()}
        for host in (host for host in self.hosts.values() if host.is_active("kubelet")):
            credentials = host.identity("kubelet-client"), host.pki("ca.crt"), self.time_on(host)
            for master in map(self.hosts.get, addresses_in(host.text("/etc/kubernetes/kubelet.conf"))):
                if master in storages and self.reaches_api(*credentials, master):
                    etcd, path = storages[master], f"{NODES}/{host.name}"
                    if path not in etcd.objects:
                        etcd.put(path, json.loads(host.files["/var/lib/kubelet/node.json"]))
                    if host.is_active("containerd") and host.is_active("kube-proxy"):
                        reporting[etcd].add(path)
                    break
        for etcd, ready in reporting.items():
            for path, node in list(etcd.objects.items()):
                if path.startswith(NODES):
                    silent = {"status": "Unknown", "message": "Kubelet stopped posting node status."}
                    status = {"conditions": [{"type": "Ready", **({"status": "True"} if path in ready else silent)}]}
                    status["allocatable"] = {"pods": "110"}
                    if address := self.reported_addresses.get(node["metadata"]["name"]):
                        status["addresses"] = [{"type": "InternalIP", "address": address}]
                    if node.get("status") != status:
                        etcd.put(path, {**node, "status": status})


def release_of(unit_file: bytes) -> str:
    return unit_file.partition(f"ExecStart={RELEASES}/".encode())[2].partition(b"/")[0].decode()


def addresses_in(text: str) -> list[str]:
    return re.findall(r"https://([0-9.]+):", text)


def peers_in(text: str) -> dict[str, str]:
    """Parse etcd's `--initial-cluster`."""
    return dict(re.findall(r"([\w-]+)=https://([0-9.]+):2380", text))
