"""
The only host of a cluster loses power while `provision` changes it. The tests share the host and run in file order.

If the command has succeeded, the host must return by itself. Otherwise, repeating the command must be enough.
"""

import json
import uuid

import pytest

from tests.guests.power_cuts import PowerCuts
from tests.guests.sites import MASTER, guest_site
from tests.machines.conftest import WEB, operator as operator
from tests.machines.other_releases import other_release

pytestmark = pytest.mark.timeout(3600)  # the first test may build the kernel
NAME = "cuts"
CHECKSUMS = "for file in $(find /etc/kubernetes/pki -name '*.crt' ! -name '*ca.crt'); do cksum $file; done"


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    with guest_site(operator, NAME, 1, tmp_path_factory.mktemp(NAME)) as site:
        yield site


@pytest.fixture(scope="module")
def cluster(site):
    """Create the cluster, unless the test of the creation has left one."""
    site.provision({"hosts": [MASTER]})


def store_secret(site):
    """Write to etcd, and return the name. Reading it again also needs the key that encrypts Secrets."""
    site.kubectl("create", "secret", "generic", name := f"s{uuid.uuid4().hex}", f"--from-literal=name={name}")
    return name


def assert_it_has_returned(site, *secrets):
    """Return the status of the host, once a new Pod has run on it and no file differs from the plan."""
    site.wait_for_nodes()
    [host] = site.wait_until_healthy()["hosts"]
    assert json.loads(site.must("cluster", NAME, "--dry-run", "--json").splitlines()[-1])["changes"] == []
    site.kubectl("run", "probe", f"--image={WEB}", "--restart=Never", "--command", "--", "curl", "--version")
    site.kubectl("wait", "pod/probe", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s")
    site.kubectl("delete", "pod/probe")
    for secret in secrets:
        assert site.kubectl("get", "secret", secret, "-ogo-template={{.data.name | base64decode}}") == secret
    return host


def test_creation(site):
    inventory = f"--inventory={site.write_inventory({'hosts': [MASTER]})}"
    cuts = PowerCuts(site, "creation", [0], 7)
    for number in cuts.rounds():
        if number > 1:
            site.must("destroy", NAME, "--purge")

        cuts.complete(lambda: site.attempt("cluster", inventory, "--accept-new-host-keys", "--no-merge"))

        assert_it_has_returned(site)


@pytest.mark.usefixtures("cluster")
def test_upgrade(site, tmp_path):
    """The host keeps two releases, so each of three has to be installed again when it has its turn."""
    releases = [
        other_release(site.operator, tmp_path, name, {"site-packages/cluster/other.txt": name}) for name in "abc"
    ]
    cuts = PowerCuts(site, "upgrade", [0], 7)
    for number in cuts.rounds():
        release, secret = releases[number % len(releases)], store_secret(site)

        cuts.complete(lambda release=release: site.attempt("upgrade", NAME, f"--to={release}"))

        assert assert_it_has_returned(site, secret)["release"] == release


@pytest.mark.usefixtures("cluster")
def test_renewal_of_certificates(site):
    cuts = PowerCuts(site, "renewal", [0], 7)
    for _ in cuts.rounds():
        before, secret = site.hosts.sh(0, CHECKSUMS).splitlines(), store_secret(site)

        cuts.complete(lambda: site.attempt("certs", "rotate", NAME))

        assert_it_has_returned(site, secret)
        assert not set(before) & set(site.hosts.sh(0, CHECKSUMS).splitlines())
