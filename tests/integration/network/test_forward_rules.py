"""Preflight's reading of forward rules, with the real nft and iptables in a temporary network namespace."""

import ipaddress
import json
import subprocess
import sys

import pytest

from provisioner.preflight import examine_host
from provisioner.preflight.forward_rules import Blocker, iptables_blockers, nftables_blockers
from tests.integration.network.namespaces import lacking

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]
PODS = [ipaddress.ip_network("10.244.0.0/16"), ipaddress.ip_network("fd00:10::/56")]
EXAMINE = f"""
import json, runpy
host = runpy.run_path({examine_host.__file__!r})
saved = host["iptables"]()
print(json.dumps([saved, host["forwarding_tables"](saved)]))
"""
DOCKER = """
iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN
iptables -A FORWARD -j DOCKER-USER
iptables -A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT
iptables -A FORWARD -s 192.168.122.0/24 -j ACCEPT
"""


def nft(rules: str, other: str = "", family: str = "inet", flags: str = "") -> str:
    chains = f"chain other {{ {other} }}; chain pass {{ type filter hook forward priority 0; {rules} }};"
    return f"nft 'table {family} site {{ {flags} {chains} }}'"


CASES = {
    "Docker": (DOCKER, 1),
    "Docker with a rule for Pods": (DOCKER + "iptables -I DOCKER-USER -s 10.0.0.0/8 -j ACCEPT", 0),
    "Docker with a negated rule": (DOCKER + "iptables -A FORWARD ! -i docker0 -j ACCEPT", 0),
    "accepted too late": ("iptables -A FORWARD -j REJECT; iptables -A FORWARD -j ACCEPT", 1),
    "comment": ("iptables -A FORWARD -m comment --comment 'not -j ACCEPT' -j DROP", 1),
    "one protocol": ("iptables -A FORWARD -p sctp -j DROP", 0),
    "IPv6": ("ip6tables -P FORWARD DROP", 1),
    "policy": (nft('policy drop; ct state established,related accept; iifname { "lo", "virbr0" } accept;'), 2),
    "jump": (nft("jump other;", "counter drop;", "ip"), 1),
    "goto": (nft("goto other; drop;", "counter;"), 0),
    "one family accepted": (nft("policy drop; ip saddr 10.244.0.0/16 accept;"), 1),
    "interfaces accepted": (nft('policy drop; iifname "hanse-*" accept;'), 0),
    "verdict map": (nft("policy drop; ct state vmap { new : accept };"), 0),
    "dormant": (nft("policy drop;", flags="flags dormant;"), 0),
}


def blockers_after(script: str) -> list[Blocker]:
    argv = ["unshare", "--net", "sh", "-ec", f'{script}\nexec "$@"', "sh", sys.executable, "-IS", "-c", EXAMINE]
    saved, tables = json.loads(subprocess.run(argv, stdout=subprocess.PIPE, check=True).stdout)
    return [blocker for pods in PODS for blocker in (*iptables_blockers(saved, pods), *nftables_blockers(tables, pods))]


@pytest.mark.parametrize(("script", "count"), CASES.values(), ids=CASES)
def test_chains_that_drop_are_reported_until_the_printed_commands_have_run(script: str, count: int) -> None:
    blockers = blockers_after(script)

    assert len(blockers) == count
    if commands := [command for blocker in blockers for command in blocker.commands]:
        assert blockers_after("\n".join([script, *commands])) == []
