"""
Sites with networks of their own, which can lose their power or their link.

    machines -- the site's bridge -- router -- delay -- the other sites' routers
                                       |
                                   this machine: the operator, the bucket and the clients

Each router is a network namespace, and has routes only to the networks that are made here. A router with NAT forwards
only the ports that a test asks for, and not for its own site. The kernel may lack netem, so wirefilter adds the delay.
"""

import asyncio
import contextlib
import dataclasses
import ipaddress
import pathlib
import subprocess
import tempfile
from collections.abc import Collection, Iterator

from cluster import settings
from inventory.sources.nspawn import local_cluster
from provisioner.bundle.architectures import local_architecture
from provisioner.bundle.build import ensure_bundle
from provisioner.machines.base_image import DEFAULT_IMAGE, BaseImage
from provisioner.machines.local_network import LocalNetwork, remove_link
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.subnets import choose_subnet
from provisioner.phases.push_bundle import _link_release
from provisioner.state import ClusterHome
from tests.machines.conftest import Operator, run
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

ROUND_TRIP_MS = 40
FIRST_FORWARDED_SSH_PORT = 2200
WITH_NSPAWN = BaseImage(packages=tuple(sorted((*DEFAULT_IMAGE.packages, "systemd-container"))))
_CLUSTER_NETWORKS = ("10.96.0.0/16", "10.244.0.0/16")
_ROUTER_RULES = """
table ip router {
  chain cut { type filter hook prerouting priority raw; }
  chain forwarded { type nat hook prerouting priority dstnat; }
  chain translated { type nat hook postrouting priority srcnat; }
}
"""


def _must(*argv: str, stdin: str = "") -> str:
    done = run(list(argv), stdin=stdin)
    assert done.code == 0, f"{argv} {stdin}: {done.err}"
    return done.out


def _ip(namespace: str, *commands: str) -> None:
    _must("ip", *(("-netns", namespace) if namespace else ()), "-batch", "-", stdin="\n".join(commands) + "\n")


class _Switch(LocalNetwork):
    """A bridge on which this machine has no address. The site's router is the gateway."""

    def ensure(self, journal):
        journal.record_creation("bridge", self.bridge)
        if not self.exists():
            _ip("", f"link add {self.bridge} up type bridge forward_delay 0")


class _SiteMachines(NspawnMachines):
    def __init__(self, home: ClusterHome, subnet: str, image: BaseImage) -> None:
        super().__init__(home, subnet, share_releases=False, image=image)
        self.bridge = self._network.bridge
        self._network = _Switch(self.bridge, f"unused_{self.bridge}", subnet)


@dataclasses.dataclass
class RemoteSite(Hosts):
    """Plain machines behind a router."""

    name: str
    subnet: str
    router: str
    """The router's network namespace."""
    router_address: str
    is_behind_nat: bool

    def address(self, number: int = 0) -> str:
        return self.spec.hosts[number].address

    def public_address(self, number: int = 0) -> str:
        return self.router_address if self.is_behind_nat else self.address(number)

    def ssh_settings(self, number: int = 0) -> dict[str, object]:
        """Return a host's `ssh` in an inventory."""
        forwarded = {"address": self.router_address, "port": FIRST_FORWARDED_SSH_PORT + number}
        return {"key": str(self.home.ssh_key), **(forwarded if self.is_behind_nat else {})}

    def ssh(self, number: int) -> list[str]:
        port, alias = self.ssh_settings(number).get("port", 22), f"-oHostKeyAlias={self.address(number)}"
        return [*super().ssh(number)[:-1], alias, f"-p{port}", f"root@{self.public_address(number)}"]

    def forward(self, port: int, number: int = 0, *, to: int = 0) -> None:
        """Forward a TCP and UDP port of the router to a machine."""
        match = f"iifname != lan ip daddr {self.router_address} meta l4proto {{ tcp, udp }} th dport {port}"
        self.nft(f"add rule ip router forwarded {match} dnat to {self.address(number)}:{to or port}")

    def nft(self, rules: str) -> None:
        _must("ip", "netns", "exec", self.router, "nft", "-f", "-", stdin=rules)

    def cut_link(self) -> None:
        """Drop every packet into and out of the site, without a response."""
        self.nft("add rule ip router cut drop")

    def restore_link(self) -> None:
        self.nft("flush chain ip router cut")

    def power_off(self) -> None:
        self.cut_link()
        for host in self.spec.hosts:
            self.machines.kill(host.name)

    def power_on(self) -> None:
        self.restore_link()
        for host in self.spec.hosts:
            self.machines.start(host.name)


@dataclasses.dataclass
class WideArea:
    sites: dict[str, RemoteSite]
    outside: str
    """This machine's address, which every site reaches."""


@contextlib.contextmanager
def wide_area(
    operator: Operator,
    name: str,
    *,
    behind_nat: Collection[str] = (),
    with_release: bool = False,
    image: BaseImage = DEFAULT_IMAGE,
    **sizes: int,
) -> Iterator[WideArea]:
    """
    Make sites with these numbers of machines. `name` has at most 8 characters.

    With `with_release`, the machines already have this tree's release as hard links, which saves its upload.
    """
    public = ipaddress.ip_network(choose_subnet(_CLUSTER_NETWORKS))
    bridge, backbone = f"{name}-out", f"{name}-backbone"
    sites = {}
    for number, (site_name, size) in enumerate(sizes.items()):
        home, subnet = ClusterHome(operator.home, f"{name}-{site_name}-site"), choose_subnet(_CLUSTER_NETWORKS)
        spec = local_cluster(f"{name}-{site_name}", size, subnet, str(home.ssh_key))
        machines = _SiteMachines(home, subnet, image)
        router = (f"{name}-{site_name}", str(public[11 + number]), site_name in behind_nat)
        sites[site_name] = RemoteSite(spec, machines, home, site_name, subnet, *router)

    def remove() -> None:
        for number, site in enumerate(sites.values()):
            asyncio.run(site.machines.destroy(print))
            site.home.remove()
            for link in _link_names(name, number):
                remove_link(link)
            run(["ip", "netns", "delete", site.router])
            run(["ip", "route", "delete", "unreachable", site.subnet])
        run(["ip", "netns", "delete", backbone])
        remove_link(bridge)

    remove()
    with contextlib.ExitStack() as stack:
        stack.callback(remove)
        _ip(
            "", f"netns add {backbone}", f"link add {bridge} up type bridge", f"address add {public[1]}/24 dev {bridge}"
        )
        _ip(backbone, "link add backbone up type bridge forward_delay 0")
        for number, site in enumerate(sites.values()):
            if with_release:
                _link_release_into(site)
            asyncio.run(site.machines.create(site.spec.hosts, print))
            _make_router(site, bridge, *_link_names(name, number))
            stack.enter_context(_delayed_link(site, backbone, number))
            _route_to(site, [other for other in sites.values() if other is not site])
        for site in sites.values():
            for number in range(len(site.spec.hosts)):
                site.await_boot(number)
        yield WideArea(sites, str(public[1]))


def _link_release_into(site: RemoteSite) -> None:
    site.home.make()
    architecture = local_architecture()
    bundle = ensure_bundle(site.home.cache, print, [architecture])
    for host in site.spec.hosts:
        root = site.home.machines / host.name / "upper"
        releases = root / settings.RELEASES.relative_to("/")
        _link_release(bundle, architecture, site.home.cache, releases / bundle.digest)
        (root / settings.RUNTIMES.relative_to("/")).symlink_to(f"{releases.name}/{settings.RUNTIMES_IN_RELEASES}")


def _link_names(name: str, number: int) -> tuple[str, str]:
    return f"{name}-lan{number}", f"{name}-out{number}"


def _make_router(site: RemoteSite, outside_bridge: str, lan_link: str, outside_link: str) -> None:
    # Without a route, packets for a private network would leave this machine.
    route = f"unreachable {site.subnet}" if site.is_behind_nat else f"{site.subnet} via {site.router_address}"
    _ip(
        "",
        f"netns add {site.router}",
        f"link add {lan_link} up master {site.machines.bridge} type veth peer lan netns {site.router}",
        f"link add {outside_link} up master {outside_bridge} type veth peer outside netns {site.router}",
        f"route replace {route}",
    )
    _ip(
        site.router,
        f"address add {ipaddress.ip_network(site.subnet)[1]}/24 dev lan",
        f"address add {site.router_address}/24 dev outside",
        *(f"link set {link} up" for link in ("lo", "lan", "outside")),
    )
    _must("ip", "netns", "exec", site.router, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    site.nft(_ROUTER_RULES)
    if site.is_behind_nat:
        site.nft("add rule ip router translated iifname lan oifname != lan masquerade")
        for number in range(len(site.spec.hosts)):
            site.forward(FIRST_FORWARDED_SSH_PORT + number, number, to=22)


@contextlib.contextmanager
def _delayed_link(site: RemoteSite, backbone: str, number: int) -> Iterator[None]:
    """Connect the router to the backbone. A round trip between two sites passes two such links twice."""
    near, far = f"near{number}", f"far{number}"
    _ip(backbone, f"tuntap add {near} mode tap", f"tuntap add {far} mode tap", f"link set {far} up master backbone")
    with contextlib.ExitStack() as stack:
        hub = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()), "hub")

        def start(*argv: str) -> None:
            # Both programs exit when their standard input closes, so they do not outlive a killed test.
            command = ["ip", "netns", "exec", backbone, *argv]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            stack.callback(stack.enter_context(process).kill)

        def is_open(tap: str) -> bool:
            return "LOWER_UP" in _must("ip", "-netns", backbone, "link", "show", tap)

        _ip(backbone, f"link set {near} up")
        start("vde_switch", "--hub", "--tap", near, "--sock", str(hub))
        eventually(lambda: (hub / "ctl").exists() and is_open(near), "the hub runs")
        start("wirefilter", "-v", f"{hub}:tap://{far}", "-d", str(ROUND_TRIP_MS // 4))
        eventually(lambda: is_open(far), "wirefilter runs")
        _ip(backbone, f"link set {near} netns {site.router} name wan")
        _ip(site.router, f"address add {site.router_address}/32 dev wan", "link set wan up")
        yield


def _route_to(site: RemoteSite, others: Collection[RemoteSite]) -> None:
    for other in others:
        _ip(site.router, f"route add {other.router_address}/32 dev wan")
        if not other.is_behind_nat:
            _ip(site.router, f"route add {other.subnet} via {other.router_address} dev wan")
