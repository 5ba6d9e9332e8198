"""What the node services set up on a host, and commands that remove each item. Only for hosts that a test has made."""

import time
from collections.abc import Callable, Mapping

from tests.waiting import eventually

_STATE = r"""
for table in hanse-proxy hanse-policy hanse-localhost; do
    for family in ip ip6; do nft -s list table $family $table 2>/dev/null | sed "s/^/$family $table /"; done
done
ip -o link show up | awk '{ print $2, $5 }'
ip -o address show scope global | awk '{ print $2, $4 }'
{ ip route; ip -6 route; } | grep -v 'proto kernel'
ip neighbour show nud permanent
bridge fdb show | grep dst
cd /proc/sys/net
grep . ipv4/ip_forward ipv6/conf/all/forwarding ipv4/conf/veth*/route_localnet netfilter/nf_conntrack_tcp_* "$CNI"
grep -x 1 ipv4/conf/*/rp_filter
true
"""
_NAMES = """
POD=$(ip -o route show "$POD_IP" | cut -d' ' -f3)
PEER=$(bridge fdb show | grep -m1 dst | cut -d' ' -f1)
"""
_CONNTRACK = "/proc/sys/net/netfilter/nf_conntrack_tcp"
DAMAGE = {
    "ruleset": "nft flush ruleset",
    "Service table": "nft delete table ip hanse-proxy",
    "Service rules": "nft flush table ip hanse-proxy",
    "one map": "nft flush map ip hanse-proxy host-ports",
    "overlay filter": "nft flush chain ip hanse-proxy overlay-input",
    "policy rules": "nft flush table ip hanse-policy",
    "dormant table": "nft 'add table ip hanse-policy { flags dormant; }'",
    "localhost rule": "nft flush chain ip hanse-localhost prerouting",
    "route_localnet": "echo 0 > /proc/sys/net/ipv4/conf/$POD/route_localnet",
    "tunnel": "ip link delete hanse-vxlan",
    "tunnel state": "ip link set hanse-vxlan down",
    "tunnel MTU": "ip link set hanse-vxlan mtu 1300",
    "tunnel address": "ip address flush dev hanse-vxlan scope global",
    "routes": "ip route flush proto 142",
    "neighbours": "ip neighbour flush dev hanse-vxlan nud permanent",
    "forwarding entry": "bridge fdb delete $PEER dev hanse-vxlan",
    "Pod route": "ip route delete $POD_IP",
    "Pod gateway": "ip address flush dev $POD scope global",
    "Pod interface state": "ip link set $POD down",
    "forwarding": "echo 0 > /proc/sys/net/ipv4/ip_forward",
    "reverse path filter": "cd /proc/sys/net/ipv4/conf; echo 1 | tee */rp_filter",
    "conntrack": f"echo 0 > {_CONNTRACK}_be_liberal; echo 60 > {_CONNTRACK}_timeout_close_wait",
    "CNI file": 'rm "$CNI"',
    "CNI content": ': > "$CNI"',
    "DNS interface": "ip link delete hanse-dns0",
    "DNS interface state": "ip link set hanse-dns0 down",
    "DNS addresses": "ip address flush dev hanse-dns0",
}
"""The host needs another node, a NetworkPolicy and a Pod with a host port."""


def assert_each_returns(
    shell: Callable[[str], str], damage: Mapping[str, str], pids: str, cni_file: str, pod_ip: str
) -> None:
    """
    Run each command, and wait until the kernel has everything again.

    `shell` runs a script on the host, and `pids` are those of kube-proxy and cluster DNS.
    """
    variables = f"set +e; PATH=$PATH:/opt/hanse/current/bin CNI={cni_file} POD_IP={pod_ip}\n"

    def state() -> set[str]:
        # nft prints the elements of a set in any order, so compare the words.
        lines = [line.replace(",", " ").split() for line in shell(variables + _STATE).splitlines()]
        words = {f"{line[:2]} {word}" for line in lines if line[0] in ("ip", "ip6") for word in line}
        return words | {" ".join(line) for line in lines if line[0] not in ("ip", "ip6")}

    before = state()
    for name, command in damage.items():
        # The services are paused, so that the test can see that the command has an effect.
        shell(f"kill -STOP {pids}")
        try:
            shell(variables + _NAMES + command)
            assert state() != before, name
        finally:
            shell(f"kill -CONT {pids}")
        began = time.monotonic()
        try:
            eventually(lambda: state() == before, f"{name} is back")
        except AssertionError as error:
            raise AssertionError(f"{name} differs: {state() ^ before}") from error
        print(f"{name}: back after {time.monotonic() - began:.1f} s")
