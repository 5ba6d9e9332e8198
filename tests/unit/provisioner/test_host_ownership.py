"""Hosts of other clusters and installers are rejected. The real shell script runs against a directory."""

import base64
import datetime as dt
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from cluster.pki import encryption_config
from inventory.model import ClusterSpec, HostSpec
from inventory.sources.nspawn import local_cluster
from provisioner.errors import ProvisionError
from provisioner.facts import ownership
from provisioner.facts.ownership import INSTALLERS, ForeignHostError, Installer, require_own_host
from provisioner.machines.existing import ExistingMachines
from provisioner.operation_record import Stage
from provisioner.phases import ca_generations, connect
from provisioner.phases.issue_certificates import host_files, issue_certificates
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.base import CommandResult
from provisioner.transports.login import SshAccess
from tests.fakes.fake_transport import FakeTransport

SPEC = local_cluster("dev", 2, "10.89.0.0/24", "/key")
MASTER, WORKER = SPEC.hosts
NOW = dt.datetime.now(dt.UTC)
both_roles = pytest.mark.parametrize("role", [MASTER, WORKER], ids=["master", "worker"])


class Host(FakeTransport):
    """A host whose root directory is `root`."""

    def __init__(self, root: Path) -> None:
        super().__init__("dev-1")
        self.root, self.pki = root, root / "etc/kubernetes/pki"
        self.output = ""

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", once: bool = False) -> CommandResult:
        assert list(argv[:5]) == ["sh", "-c", ownership.SCRIPT, "sh", ""]
        done = subprocess.run([*argv[:4], self.root, *argv[5:]], capture_output=True, text=True, check=False)  # noqa: ASYNC221
        self.output = done.stdout
        return CommandResult(done.returncode, done.stdout, done.stderr)

    def write(self, path: str, content: str = "") -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(content)

    def install(self, home: ClusterHome, role: HostSpec) -> None:
        self.write("var/lib/hanse/files/certificates.json")
        self.write("etc/kubernetes/kubelet.conf", f"kind: Config\ncurrent-context: {home.name}\n")
        for name, source in host_files(role, home.pki).items():
            (self.pki / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, self.pki / name)


def new_state(folder: Path, spec: ClusterSpec = SPEC) -> ClusterHome:
    home = ClusterHome(folder, spec.name)
    issue_certificates(spec, home.pki, NOW)
    return home


def copy_state(home: ClusterHome, folder: Path, name: str = "dev") -> ClusterHome:
    copy = ClusterHome(folder, name)
    shutil.copytree(home.path, copy.path)
    return copy


@pytest.fixture
def home(tmp_path: Path) -> ClusterHome:
    return new_state(tmp_path / "first")


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path / "host")


@both_roles
async def test_only_the_state_that_installed_a_host_may_change_it(
    host: Host, home: ClusterHome, role: HostSpec, tmp_path: Path
) -> None:
    empty, other = ClusterHome(tmp_path / "empty", "dev"), new_state(tmp_path / "other")
    for state in (home, empty, other):
        await require_own_host(host, state)  # the host is unused
    host.install(home, role)

    await require_own_host(host, home)
    await require_own_host(host, copy_state(home, tmp_path / "copy"))
    with pytest.raises(ForeignHostError, match=r"dev-1: the host belongs to another cluster.*has no CA.*copy its"):
        await require_own_host(host, empty)
    with pytest.raises(ForeignHostError, match=r"ca\.crt .* is unknown to the state in") as caught:
        await require_own_host(host, other)
    assert caught.value.exit_code == 3


@both_roles
async def test_every_stage_of_a_ca_rotation_is_accepted_but_an_older_copy_of_the_state_is_not(
    host: Host, home: ClusterHome, role: HostSpec, tmp_path: Path
) -> None:
    host.install(home, role)
    outdated = copy_state(home, tmp_path / "outdated")
    ca_generations.begin(SPEC, home, NOW)

    for stage in (Stage.TRUST, Stage.SIGN, Stage.DROP, Stage.SIGN, Stage.RETIRE):
        ca_generations.settle(home.pki, stage)
        await require_own_host(host, home)  # interrupted before the host got this stage
        host.install(home, role)
        await require_own_host(host, home)
        with pytest.raises(ForeignHostError):
            await require_own_host(host, outdated)


async def test_a_state_without_the_current_encryption_key_is_rejected(
    host: Host, home: ClusterHome, tmp_path: Path
) -> None:
    outdated = copy_state(home, tmp_path / "outdated")
    secret = base64.b64encode(bytes(range(32))).decode()
    (home.pki / encryption_config.FILE).write_bytes(encryption_config.render([("key2", secret)]))
    host.install(home, MASTER)

    await require_own_host(host, home)
    assert secret not in host.output
    with pytest.raises(ForeignHostError, match="encrypts Secrets with a key that is not in"):
        await require_own_host(host, outdated)


async def test_a_node_of_another_cluster_with_the_same_ca_is_rejected(
    host: Host, home: ClusterHome, tmp_path: Path
) -> None:
    host.install(home, WORKER)

    with pytest.raises(ForeignHostError, match="it is a node of cluster dev, not of prod"):
        await require_own_host(host, copy_state(home, tmp_path / "second", "prod"))


@both_roles
@pytest.mark.parametrize("share", [0, 0.01, 0.5, 0.8, 0.99])
async def test_truncated_files_do_not_make_a_host_foreign(
    host: Host, home: ClusterHome, role: HostSpec, share: float
) -> None:
    host.install(home, role)
    for path in (path for path in host.root.rglob("*") if path.is_file()):
        path.write_bytes(path.read_bytes()[: int(path.stat().st_size * share)])

    await require_own_host(host, home)


async def test_leaf_certificates_decide_if_the_ca_file_is_missing(
    host: Host, home: ClusterHome, tmp_path: Path
) -> None:
    host.install(home, WORKER)
    (host.pki / "ca.crt").unlink()

    await require_own_host(host, home)
    with pytest.raises(ForeignHostError, match="were issued by a CA that is unknown"):
        await require_own_host(host, new_state(tmp_path / "other"))


async def test_a_damaged_local_ca_is_reported_as_such(host: Host, home: ClusterHome) -> None:
    host.install(home, WORKER)
    (home.pki / "ca.crt").write_text("-----BEGIN")

    with pytest.raises(ProvisionError, match=r"cannot use the CA .*ca\.crt"):
        await require_own_host(host, home)


@pytest.mark.parametrize("installer", INSTALLERS, ids=lambda installer: installer.name)
async def test_other_installers_are_rejected_unless_their_check_is_skipped(
    host: Host, home: ClusterHome, installer: Installer
) -> None:
    host.write(f"{installer.paths[0][1:]}/.placeholder")
    await require_own_host(host, home)
    host.write(f"{installer.paths[0][1:]}/config")

    with pytest.raises(ForeignHostError, match=f"has a {installer.name} installation.*`{installer.uninstall}`"):
        await require_own_host(host, home)
    await require_own_host(host, home, {installer.check_id})


async def test_the_ca_check_cannot_be_skipped(host: Host, home: ClusterHome, tmp_path: Path) -> None:
    host.install(new_state(tmp_path / "kubeadm"), MASTER)
    shutil.rmtree(host.root / "var/lib/hanse")

    with pytest.raises(ForeignHostError, match="belongs to another Kubernetes installation"):
        await require_own_host(host, home, {installer.check_id for installer in INSTALLERS})


async def test_a_host_is_checked_when_it_is_connected_and_again_when_it_is_locked(
    host: Host, home: ClusterHome, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def dial(*_: object) -> Host:
        return host

    monkeypatch.setattr(connect, "connect", dial)
    monkeypatch.setattr(connect, "ReconnectingTransport", lambda first, *_: first)
    access = SshAccess(known_hosts=home.known_hosts)
    run = Run(spec=SPEC, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    await connect.connect_hosts(run, [MASTER], booting=False)
    host.install(new_state(tmp_path / "faster"), MASTER)

    with pytest.raises(ForeignHostError):
        await connect.locked_hosts(run, [MASTER]).__aenter__()
    await connect.disconnect(run)
    with pytest.raises(ForeignHostError):
        await connect.connect_hosts(run, [MASTER], booting=False)
    assert run.transports == {}
