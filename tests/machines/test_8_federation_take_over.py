"""
A federation in two sites. The one with the minority is behind NAT, and takes over when the other loses its power or
its link. The tests run in order.
"""

import json
import threading

import dns.exception
import dns.message
import dns.query
import pytest
import yaml

from tests.machines.conftest import BIN, Kubectl, long_run, run
from tests.machines.hosted_federation import ZONE, Federation
from tests.machines.wide_area import wide_area
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(900)]
NAME = "pair"
TAKE_OVER = f"provision etcd restore --federation {NAME} --from-data-dir home --without main --without witness"


class TwoSites(Federation):
    def __init__(self, operator, area):
        super().__init__(operator, NAME)
        self.main, self.home = area.sites["main"], area.sites["home"]
        self.servers = {
            "main": f"https://{self.main.address(0)}:6443",
            "home": f"https://{self.home.public_address()}:7443",
        }

    def through(self, host, *words):
        return Kubectl(self.kubeconfig).try_kubectl(f"--server={self.servers[host]}", "--request-timeout=3s", *words)

    def write(self, host, name):
        eventually(
            lambda: (done := self.through(host, "create", "configmap", name)).code == 0 or "exists" in done.err,
            f"{host} accepts a write",
            timeout=60,
        )

    def names(self, host):
        """Return the ConfigMaps that the host serves, or None if it serves nothing."""
        done = self.through(host, "get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}")
        return set(done.out.split()) if done.code == 0 else None

    def wait_healthy(self):
        statuses = []
        try:
            eventually(
                lambda: statuses.append(self.status()) or statuses[-1]["healthy"],
                "all is healthy",
                timeout=180,
            )
        except AssertionError as error:
            error.add_note(json.dumps(statuses[-1]["hosts"], indent=1))
            error.add_note(self.main.sh(0, "journalctl -u etcd-guard -u etcd -n 40 | cut -c1-300"))
            raise
        assert sorted(statuses[-1]["etcd_members"]) == ["home", "main", "witness"]

    def wait_held(self):
        for number in (0, 1):
            self.main.await_boot(number)
        eventually(lambda: "waiting for home" in self.main.sh(0, "cat /run/hanse-etcd-guard/hold"), "main waits")
        eventually(lambda: self.status()["hosts"][1]["etcd"] == "healthy", "the majority has a quorum", timeout=90)


def resolve(server, name):
    try:
        response = dns.query.udp(dns.message.make_query(name, "A"), server, timeout=2)
    except (dns.exception.DNSException, OSError):
        return None
    return {item.to_text() for records in response.answer for item in records}


@pytest.fixture(scope="module")
def sites(operator, tmp_path_factory):
    with wide_area(operator, NAME, main=2, home=1, behind_nat=["home"]) as area:
        sites = TwoSites(operator, area)
        main, home = sites.main, sites.home
        for public, own in ((7443, 6443), (7379, 2379), (7380, 2380), (53, 53)):
            home.forward(public, to=own)
        forwarded = {"api": 7443, "etcd_client": 7379, "etcd_peer": 7380}
        behind_nat = {"public_address": home.public_address(), "public_ports": forwarded}
        inventory = {
            "hosts": [
                {"name": "home", "address": home.address(), "ssh": home.ssh_settings(), **behind_nat},
                {"name": "main", "address": main.address(0), "ssh": main.ssh_settings(0)},
                {"name": "witness", "address": main.address(1), "ssh": main.ssh_settings(1), "roles": ["etcd"]},
            ],
        }
        file = tmp_path_factory.mktemp("two-sites") / "inventory.yaml"
        file.write_text(yaml.safe_dump(inventory))
        try:
            sites.federate("init", f"--inventory={file}", f"--dns-zone={ZONE}", "--accept-new-host-keys")
            yield sites
        finally:
            main.power_off()
            home.power_off()
            operator.provision("federation", "destroy", NAME, "--forget-unreachable", "--purge")
            sites.federate("destroy", "--yes")


def test_hosts_reach_each_other_through_forwarded_ports(sites):
    sites.write("home", "first")
    assert "first" in sites.names("main")
    assert resolve(sites.home.public_address(), f"ns1.{ZONE}") == {sites.home.public_address()}
    assert "public_address" in sites.must("inventory", "NAME")
    assert sites.hosts()[2]["roles"] == ["etcd"]
    assert sites.main.sh(1, "ls /etc/systemd/system | grep -e federation -e containerd || true") == ""
    assert "Nothing to do" in sites.must("init", "NAME")


def test_the_majority_serves_after_a_restart_once_the_operator_says_that_no_one_took_over(sites):
    sites.home.power_off()
    sites.main.power_off()
    sites.main.power_on()
    sites.wait_held()
    assert sites.names("main") is None
    assert f"provision etcd repair --federation {NAME}" in [advice["command"] for advice in sites.status()["advice"]]
    sites.must("etcd", "repair", "NAME")
    assert "first" in sites.names("main")
    sites.home.power_on()
    sites.wait_healthy()


def test_both_status_commands_name_the_take_over(sites):
    sites.main.power_off()
    assert sites.status()["take_over"]["command"] == TAKE_OVER
    done = run([str(BIN / "federate"), "status", NAME], env=sites.operator.env)
    assert done.code != 0
    assert TAKE_OVER in done.err + done.out
    sites.follow(TAKE_OVER)
    sites.write("home", "after-the-take-over")
    assert "first" in sites.names("home")


def test_the_old_majority_serves_nothing_even_if_it_returns_alone(sites):
    sites.home.power_off()
    sites.main.power_on()
    sites.wait_held()
    assert (sites.names("main"), resolve(sites.main.address(0), f"ns1.{ZONE}")) == (None, None)
    rejected = sites.operator.provision("federation", "etcd", "repair", NAME)
    assert (rejected.code, "a restore has replaced" in rejected.err) == (2, True)


def test_the_old_majority_rejoins_without_a_command_and_never_serves_its_store(sites):
    served, done = [], threading.Event()

    def ask():
        while not done.wait(1):
            served.append(sites.names("main"))

    thread = threading.Thread(target=ask)
    thread.start()
    try:
        sites.home.power_on()
        sites.wait_healthy()
    finally:
        done.set()
        thread.join()
    assert all("after-the-take-over" in names for names in [*served, sites.names("main")] if names is not None)
    assert sites.main.sh(0, "ls /var/lib/etcd/excluded").split() == ["snap", "wal"]
    assert "Nothing to do" in sites.must("init", "NAME")


def test_a_majority_that_kept_running_gives_way_when_its_link_returns(sites):
    sites.main.cut_link()
    sites.follow(TAKE_OVER)
    sites.write("home", "after-the-cut")
    # At first, only the site that took over can open connections, as if the others' certificates were revoked.
    sites.main.nft(
        "add table ip one_way; add chain ip one_way out { type filter hook forward priority 0; };"
        "add rule ip one_way out iifname lan oifname wan ct state new drop"
    )
    sites.main.restore_link()
    eventually(lambda: sites.main.sh(0, "ls /var/lib/etcd").split() == ["excluded", "successor.json"], "main gives way")
    assert (sites.names("main"), resolve(sites.main.address(0), f"ns1.{ZONE}")) == (None, None)
    sites.main.nft("delete table ip one_way")
    sites.wait_healthy()
    sites.home.power_off()
    sites.write("main", "last")
    assert {"first", "after-the-take-over", "after-the-cut"} <= sites.names("main")
