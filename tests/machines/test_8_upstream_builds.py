"""
An existing host goes from Debian's containerd to the pinned one, and back. The tests run in order.

No test downloads from upstream, so a loopback mirror serves an archive whose checksum replaces the pinned one.
It has the programs of $HANSE_TEST_CONTAINERD, an archive like upstream's, or else Debian's.
"""

import contextlib
import hashlib
import io
import json
import os
import secrets
import sys
import tarfile

import pytest

from provisioner.bundle.architectures import local_architecture
from provisioner.bundle.archive import add_file, read_members
from provisioner.bundle.builds import CONTAINERD_VERSION, MIRROR_VARIABLE
from provisioner.releases import read_release_state
from provisioner.state import ClusterHome
from tests.file_server import serving_files
from tests.machines.conftest import WEB, long_run, run
from tests.machines.separate_operators import new_operators, plain_hosts
from tests.waiting import eventually

pytestmark = long_run
NAME, ARCHITECTURE = "builds", local_architecture()
CONTAINERD = ("containerd", "containerd-shim-runc-v2", "ctr")
PINNED_PATH = f"/v{CONTAINERD_VERSION}/containerd-{CONTAINERD_VERSION}-linux-{ARCHITECTURE}.tar.gz"
MARK = secrets.token_hex(8)
"""It follows the code of each served program, so that no cache has that program."""
WITH_CHECKSUM = """
import sys
from provisioner.bundle import builds
builds._CHECKSUMS = dict.fromkeys(builds._CHECKSUMS, sys.argv.pop(1))
from provisioner.cli import provision
provision(prog_name="provision")
"""


class Site:
    def __init__(self, person, hosts, url, files):
        self.person, self.hosts, self.url, self.files = person, hosts, url, files
        self.checksum = "0" * 64

    def provision(self, *arguments):
        home = self.person.home
        env = {"HANSE_HOME": str(home), "KUBECONFIG": str(home / "merged-kubeconfig"), MIRROR_VARIABLE: self.url}
        return run([sys.executable, "-c", WITH_CHECKSUM, self.checksum, *arguments], env=env, timeout=900)

    def succeed(self, *arguments):
        done = self.provision(*arguments)
        assert done.code == 0, done.err + done.out
        return done.err + done.out

    def apply(self, **settings):
        [host], file = self.hosts.spec.hosts, self.person.home / "inventory.yaml"
        listed = [{"name": host.name, "address": host.address}]
        ssh = {"key": str(self.hosts.home.ssh_key)}
        file.write_text(json.dumps({"ssh": ssh, "hosts": listed, "monitoring": True, **settings}))
        return self.succeed("cluster", NAME, f"--inventory={file}", "--accept-new-host-keys")

    def archive(self, names, source=None):
        """Return an archive with these programs of `source`, or of the cluster's release."""
        release = read_release_state(ClusterHome(self.person.home, NAME)).current.archive(ARCHITECTURE)
        with contextlib.ExitStack() as stack:
            if source:
                given = stack.enter_context(tarfile.open(source))
                members = ((member, given.extractfile(member)) for member in given)
            else:
                members = read_members(release)
            with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz", compresslevel=1) as tar:
                for member, content in members:
                    if member.name.removeprefix("./").removeprefix("bin/") in names and content:
                        add_file(tar, member.name, content.read() + MARK.encode())
        return packed.getvalue()

    def runs_served(self, unit):
        return MARK in self.hosts.sh(0, f"tail -c 16 /proc/$(systemctl show -P MainPID {unit})/exe | tr -cd 0-9a-f")

    def start_pod(self, name):
        self.person.kubectl("run", name, f"--image={WEB}")
        self.person.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=120s")
        self.person.kubectl("exec", name, "--", "touch", "/tmp/written")

    def assert_no_pod_was_restarted(self):
        for pod in self.person.get("pods")["items"]:
            [container] = pod["status"]["containerStatuses"]
            assert (container["restartCount"], container["ready"]) == (0, True)
            self.person.kubectl("exec", pod["metadata"]["name"], "--", "ls", "/tmp/written")
            self.person.kubectl("logs", pod["metadata"]["name"])
        print(self.person.get("nodes")["items"][0]["status"]["nodeInfo"]["containerRuntimeVersion"])

    def remedies(self):
        status = json.loads(self.succeed("status", NAME, "--json").splitlines()[-1])
        return {component["name"]: component["remedy"] for component in status["unsupported_components"]}


@pytest.fixture(scope="module")
def site(operator):
    files = {}
    with (
        new_operators(operator, NAME, 1, {}) as [person],
        plain_hosts(operator, NAME, 1) as hosts,
        serving_files(files) as url,
    ):
        yield Site(person, hosts, url, files)


def test_without_access_the_host_gets_debians_containerd_and_the_status_says_so(site):
    assert "the release gets Debian's containerd" in site.apply()

    assert site.remedies()["containerd"] == "upgrade"
    assert "Nothing to do" in site.succeed("upgrade", NAME)
    site.start_pod("first")


def test_a_wrong_checksum_is_an_error(site):
    site.files[PINNED_PATH] = b"a page of a proxy"

    done = site.provision("upgrade", NAME)

    assert (done.code, "checksum mismatch" in done.err) == (1, True), done.err


def test_an_upgrade_installs_the_pinned_containerd_and_the_inventorys_prometheus_without_restarting_pods(site):
    site.files[PINNED_PATH] = site.archive(CONTAINERD, os.environ.get("HANSE_TEST_CONTAINERD"))
    site.files["/prometheus.tar.gz"] = site.archive(["prometheus"])
    site.checksum, checksum = (hashlib.sha256(content).hexdigest() for content in site.files.values())
    download = {"url": f"{site.url}/prometheus.tar.gz", "sha256": checksum}
    site.apply(components={"prometheus": {"version": "3.99.0", ARCHITECTURE: download}})

    site.succeed("upgrade", NAME)

    assert site.runs_served("containerd")
    assert site.runs_served("hanse-prometheus")
    assert {"containerd", "prometheus"}.isdisjoint(site.remedies())
    site.assert_no_pod_was_restarted()
    site.start_pod("second")
    site.succeed("verify", NAME)


def test_lack_of_access_does_not_downgrade_containerd(site):
    site.files.clear()
    site.checksum = "1" * 64  # as in a newer version of Hanse

    done = site.provision("upgrade", NAME)

    assert (done.code, "Debian's build would be a downgrade" in done.err) == (1, True), done.err
    assert site.runs_served("containerd")


def test_a_rollback_restarts_no_pod(site):
    earlier = read_release_state(ClusterHome(site.person.home, NAME)).earlier.digest
    assert "takes containerd back" in site.succeed("upgrade", NAME, f"--to={earlier}", "--dry-run")

    site.succeed("upgrade", NAME, "--back")

    assert not site.runs_served("containerd")
    site.assert_no_pod_was_restarted()
    site.start_pod("third")
    site.person.kubectl("delete", "pods", "--all", "--timeout=120s")
    shims = "grep -l '^containerd-shim' /proc/[0-9]*/comm 2>/dev/null | wc -l"
    eventually(lambda: site.hosts.sh(0, shims).strip() == "0", "no shim is left")
