"""
Hosts with sudo-rs and a password, Docker, and other firewall rules.

The tests share two hosts and run in file order.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import playbooks
from provisioner.machines.base_image import REQUIRED_PACKAGES, BaseImage
from tests.machines.bastion_hosts import USER, create_sudo_user, password_in, unpack_sudo_rs
from tests.machines.conftest import Kubectl, Operator, operator as operator
from tests.machines.existing_hosts import OTHER, person as person, plain_machines, static
from tests.machines.plain_hosts import Hosts

pytestmark = pytest.mark.timeout(1800)
IMAGE = BaseImage("trixie", (*REQUIRED_PACKAGES, "apparmor", "docker.io", "nftables"))
STOP_DOCKER = "systemctl disable --now docker.socket docker containerd"
# Docker sets the policy only if it has enabled forwarding itself.
RUN_DOCKER = "echo 0 > /proc/sys/net/ipv4/ip_forward && systemctl restart docker"
OTHER_RULES = """
set -e
iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited
nft 'table inet site { chain forward { type filter hook forward priority 0; policy drop; }; }'
"""


@pytest.fixture(scope="module")
def hosts(person: Operator) -> Iterator[Hosts]:
    with plain_machines(person, IMAGE) as machines:
        yield machines


@pytest.fixture(scope="module")
def inventory(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("policies")
    sudo = unpack_sudo_rs(folder)
    with password_in(folder) as password:
        for number in range(2):
            create_sudo_user(hosts.ssh(number), sudo, password)
            assert "sudo-rs" in hosts.sh(number, "sudo --version 2>&1")
        yield hosts.write_inventory(folder / "hosts.yaml", how=f", user: {USER}, become: true", more="hardening: cis")


def forward_findings(person: Operator, inventory: str) -> list[dict[str, str]]:
    done = person.provision("preflight", OTHER, f"--inventory={inventory}", "--accept-new-host-keys", "--json")
    events = [json.loads(line) for line in done.out.splitlines()]
    assert events[-1]["event"] == "checked", done.out + done.err
    return [event for event in events if event.get("check") == "net.forward-rules"]


def leftovers(person: Operator) -> list[str]:
    user = Kubectl(person.home / "clusters" / OTHER / "kubeconfig")
    return re.findall(r".*traffic-test.*", user.kubectl("get", "all,endpoints,endpointslices,events", "-A"))


def test_preflight_prints_the_commands_for_each_chain_that_drops(
    person: Operator, hosts: Hosts, inventory: str
) -> None:
    hosts.sh(0, f"{RUN_DOCKER} && {STOP_DOCKER}")
    hosts.sh(1, f"{STOP_DOCKER}\n{OTHER_RULES}")
    findings = forward_findings(person, inventory)
    assert [finding["host"] for finding in findings] == ["plain-1", "plain-2", "plain-2"]

    for finding in findings:
        hosts.sh(int(finding["host"][-1]) - 1, finding["cure"].split("`")[1])

    assert forward_findings(person, inventory) == []


@pytest.mark.parametrize(
    ("port", "error"), [(8472, "Pods cannot reach each other"), (53, "Pods cannot reach a Service by its name")]
)
def test_creation_fails_while_a_port_is_blocked(
    person: Operator, hosts: Hosts, inventory: str, port: int, error: str
) -> None:
    chain = f"type filter hook input priority 0; udp dport {port} drop;"
    hosts.sh(1, f"nft 'table inet blocked {{ chain input {{ {chain} }}; }}'")

    done = static(person, inventory, "--accept-new-host-keys")

    hosts.sh(1, "nft delete table inet blocked")
    print(done.err)
    assert done.code == 1
    assert error in done.err
    assert leftovers(person) == []


def test_the_next_run_passes_and_then_nothing_is_left_to_do(person: Operator, inventory: str) -> None:
    done = static(person, inventory)

    print(done.err)
    assert done.code == 0
    assert "Test traffic" in done.err
    assert leftovers(person) == []
    assert "Nothing to do" in static(person, inventory).out
    verified = person.provision("verify", OTHER)
    assert verified.code == 0, verified.err


def test_apparmor_compiles_the_added_rules_into_profiles_that_include_the_base(hosts: Hosts) -> None:
    """Nothing is loaded, because local machines share this machine's kernel."""
    rules = Path(playbooks.__path__[0], "roles/container_runtime/templates/apparmor-rules.j2").read_text()
    folder = "/etc/apparmor.d/abstractions/base.d"
    hosts.sh(0, f"mkdir -p {folder}; cat > {folder}/hanse <<'END'\n{rules}END\n")
    profile = "abi <abi/3.0>,\n#include <tunables/global>\nprofile probe {\n#include <abstractions/base>\n}"
    parser = f"echo '{profile}' | apparmor_parser --skip-kernel-load --skip-cache"

    assert hosts.sh(0, f"{parser} && {parser} --preprocess").count("peer=cri-containerd.apparmor.d//&unconfined") == 2
