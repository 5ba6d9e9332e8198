"""
A hardened cluster with three masters, a dedicated etcd host and a worker renews short-lived certificates by itself.

The tests share the cluster and run in order.
"""

import contextlib
import dataclasses
import datetime as dt
import os
import pathlib
import time
from collections.abc import Iterator

import pytest
import yaml

from cluster.clock import utc_now
from cluster.pki.validity import read_validity
from provisioner.machines.base_image import DEFAULT_IMAGE
from provisioner.state import ClusterHome
from tests.machines.conftest import WEB, Kubectl, Operator, operator as operator
from tests.machines.existing_hosts import OTHER, person as person, plain_machines, static
from tests.machines.plain_hosts import Hosts
from tests.machines.short_lived import expire_kubeconfigs, put, renewed
from tests.machines.writes import writing
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(3600), pytest.mark.skipif(os.geteuid() != 0, reason="machines need root")]
LIFE = int(os.environ.get("HANSE_CERTIFICATE_SECONDS", "240"))
RENEWALS = 2
ROLES = (["master", "etcd", "node"], ["master", "etcd", "node"], ["master", "node"], ["etcd"], ["node"])
ETCD_HOST = 3
CHECK_OFTEN = f"""
systemctl is-active --quiet renew-certificates.timer || exit 0
mkdir -p /etc/systemd/system/renew-certificates.timer.d
printf '[Timer]\\nOnActiveSec=1s\\nOnUnitInactiveSec={LIFE // 12}s\\nAccuracySec=1s\\n' \\
  > /etc/systemd/system/renew-certificates.timer.d/short.conf
systemctl daemon-reload
systemctl restart renew-certificates.timer
"""
STARTS = "systemctl show -p Id,ActiveEnterTimestampMonotonic 'kube*.service' etcd.service cluster-dns.service | sort"


@dataclasses.dataclass
class Site(Kubectl):
    person: Operator
    hosts: Hosts
    inventory: pathlib.Path

    @property
    def names(self) -> list[str]:
        return [host.name for host in self.hosts.spec.hosts]

    @property
    def pki(self) -> pathlib.Path:
        return self.kubeconfig.with_name("pki")

    def apply(self, **settings: str) -> None:
        hosts = zip(self.hosts.spec.hosts, ROLES, strict=True)
        document = {
            "ssh": {"key": str(self.hosts.home.ssh_key)},
            "hosts": [{"name": host.name, "address": host.address, "roles": roles} for host, roles in hosts],
            "hardening": "cis",
            "control_plane": {"extra_args": {"controller_manager": {"cluster-signing-duration": f"{LIFE}s"}}},
        }
        self.inventory.write_text(yaml.safe_dump(document | settings))
        done = static(self.person, str(self.inventory), "--accept-new-host-keys")
        assert done.code == 0, done.err + done.out

    def files(self, pattern: str) -> list[pathlib.Path]:
        folders = (self.hosts.root(number) / "etc/kubernetes/pki" for number in range(len(ROLES)))
        return [path for folder in folders for path in folder.rglob(pattern)]

    def expiries(self) -> dict[pathlib.Path, dt.datetime]:
        leaves = (path for path in self.files("*.crt") if not path.name.endswith("ca.crt"))
        return {path: read_validity(path.read_bytes()).not_after for path in leaves}

    def kubelet_errors(self) -> list[str]:
        """Send a request through an API server to each kubelet."""
        nodes = (name for name, roles in zip(self.names, ROLES, strict=True) if "node" in roles)
        paths = (f"/api/v1/nodes/{name}/proxy/healthz" for name in nodes)
        return [done.err for path in paths if (done := self.try_kubectl("get", "--raw", path)).code]

    def on_all(self, script: str) -> list[str]:
        return [self.hosts.sh(number, script) for number in range(len(ROLES))]

    @contextlib.contextmanager
    def printing_logs(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            units = "renew-certificates etcd kube-apiserver kube-controller-manager kubelet kube-proxy"
            print(*self.on_all(f"for unit in {units}; do journalctl -n 12 -u $unit | cut -c -330; done"))
            raise


@pytest.fixture(scope="module")
def site(person: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with plain_machines(person, DEFAULT_IMAGE, len(ROLES)) as hosts:
        inventory = tmp_path_factory.mktemp("renewal") / "inventory.yaml"
        site = Site(person.home / "clusters" / OTHER / "kubeconfig", person, hosts, inventory)
        site.apply()
        site.on_all(CHECK_OFTEN)
        for number, name in enumerate(site.names):
            short = renewed(site.pki, site.pki / "hosts" / name, utc_now(), dt.timedelta(seconds=LIFE), written=False)
            hosts.sh(number, put(short))
        yield site
        ClusterHome(person.home, OTHER).remove()  # the machines are deleted, so there is nothing to uninstall


def test_no_request_fails_during_two_renewals_of_every_certificate(site: Site) -> None:
    started, seen = site.on_all(STARTS), {path: {expiry} for path, expiry in site.expiries().items()}

    with site.printing_logs():
        with writing(site.kubeconfig, rate=3) as writes:
            while min(map(len, seen.values())) <= RENEWALS:
                assert site.kubelet_errors() == []
                for path, expiry in site.expiries().items():
                    assert expiry > utc_now(), path
                    seen[path].add(expiry)
                time.sleep(5)

        print(f"{len(seen)} certificates; {writes}")
        assert (writes.why, writes.lost) == ([], [])
        assert site.on_all(STARTS) == started


def test_cluster_recovers_from_a_power_off_past_expiry(site: Site) -> None:
    for name in site.names:
        site.hosts.machines.kill(name)
    last_expiry = max(site.expiries().values())
    eventually(lambda: utc_now() > last_expiry, "every certificate has expired", timeout=2 * LIFE)

    for name in site.names:
        site.hosts.machines.start(name)

    with site.printing_logs():
        eventually(lambda: min(site.expiries().values()) > utc_now(), "every certificate is valid", timeout=180)
        eventually(lambda: not site.kubelet_errors(), "every kubelet responds", timeout=180)
        print(f"recovered in {(utc_now() - last_expiry).total_seconds():.0f} s")
        # A new Service needs the controllers, the scheduler, a kubelet, kube-proxy and cluster DNS.
        site.kubectl("run", "web", "-n", "kube-system", f"--image={WEB}", "--port=80", "--expose")
        request = ("exec", "web", "-n", "kube-system", "--", "curl", "-sfm5", "http://web")
        eventually(lambda: site.try_kubectl(*request).code == 0, "a new Service responds", timeout=120)


def test_next_command_renews_an_expired_kubeconfig(site: Site) -> None:
    expire_kubeconfigs(site.pki)
    assert site.try_kubectl("get", "nodes").code != 0

    assert "renewed the kubeconfig" in site.person.provision("status", OTHER).err

    site.kubectl("get", "nodes")


def test_switching_off_removes_the_keys_and_switching_on_restarts_nothing(site: Site) -> None:
    timer = "systemctl show --value -p ActiveState renew-certificates.timer"
    assert site.person.provision("certs", "rotate", OTHER).code == 0
    started, keys, expiries = site.on_all(STARTS), site.files("*ca.key"), site.expiries()

    site.apply(certificate_renewal="operator")
    assert [path.parts[-2:] for path in site.files("*ca.key")] == [("pki", "ca.key")] * 3
    assert site.hosts.sh(ETCD_HOST, timer) == "inactive\n"

    site.apply(certificate_renewal="cluster")
    assert (sorted(site.files("*ca.key")), site.expiries()) == (sorted(keys), expiries)
    assert site.hosts.sh(ETCD_HOST, timer) == "active\n"
    assert site.on_all(STARTS) == started
