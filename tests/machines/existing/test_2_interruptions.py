"""
Each run is interrupted in another phase, and the next one resumes. The last run completes the cluster.

All processes, written files and messages are searched for private keys and the password.
"""

import base64
import contextlib
import dataclasses
import os
import pathlib
import re
import signal
import subprocess
from collections.abc import Iterator

import pytest

from tests.long_runs import long_run
from tests.machines.bastion_hosts import USER, Password
from tests.machines.conftest import BIN, Operator, ansible_of, run
from tests.machines.existing.host_state import Original
from tests.machines.existing.story import MASTER, MINIMAL, OLD, assert_error, write_inventory
from tests.machines.existing_hosts import OTHER
from tests.machines.listeners import Listeners
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually


@dataclasses.dataclass
class Runs:
    person: Operator
    inventory: str
    listeners: Listeners = dataclasses.field(default_factory=Listeners)
    said: list[str] = dataclasses.field(default_factory=list)
    processes: list[int] = dataclasses.field(default_factory=list)

    @contextlib.contextmanager
    def start(self) -> Iterator[subprocess.Popen[str]]:
        """The block's end waits for the run."""
        # Restore the default SIGINT handling, regardless of how the tests were started.
        argv = ["env", "--default-signal=INT", BIN / "provision", "cluster", OTHER, f"--inventory={self.inventory}"]
        streams = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True}
        environment = {**os.environ, **self.person.env}
        with self.listeners, subprocess.Popen([*argv, "--accept-new-host-keys"], env=environment, **streams) as process:
            self.processes.append(process.pid)
            yield process
            self.said += process.stderr.readlines()

    def wait_for_phase(self, process: subprocess.Popen[str], ended_phase: str) -> None:
        """Read the output until the phase has ended."""
        assert process.stderr is not None
        for line in process.stderr:
            self.said.append(line)
            if re.search(rf"  {ended_phase} \(", line):
                return
        pytest.fail(f"the run ended before {ended_phase}: {''.join(self.said[-8:])}")


@pytest.fixture(scope="module")
def runs(person: Operator, inventory: str, original: Original) -> Runs:
    return Runs(person, inventory)


def test_ctrl_c_ends_a_run_with_a_message_and_the_cluster_can_be_destroyed(runs: Runs, original: Original) -> None:
    with runs.start() as process:
        runs.wait_for_phase(process, "Push the bundle")
        eventually(lambda: ansible_of(runs.person.home), "Ansible runs")
        process.send_signal(signal.SIGINT)

    assert process.returncode == 130, "".join(runs.said[-10:])
    assert runs.said[-1] == "Interrupted. Run the same command to resume.\n"
    assert not any("  Start etcd (" in line for line in runs.said), "the run continued with later phases"
    done = runs.person.provision("destroy", OTHER, "--purge")
    assert done.code == 0, done.err


def test_a_run_is_killed_while_the_bundle_is_sent(runs: Runs, hosts: Hosts) -> None:
    releases = hosts.root(MASTER) / "opt/hanse/releases"
    with runs.start() as process:
        runs.wait_for_phase(process, "Check the hosts")
        eventually(lambda: any(releases.glob("*.partial/[!.]*")), "the first file is unpacked")
        process.kill()

    left = eventually(lambda: hosts.sh(MASTER, "ls /opt/hanse/releases"), "the stream has ended there")
    assert left.endswith(".partial\n"), left


def test_a_run_survives_lost_connections_and_is_killed_while_etcd_starts(runs: Runs, hosts: Hosts) -> None:
    with runs.start() as process:
        runs.wait_for_phase(process, "Push the bundle")
        # This includes Ansible's connection. The test's own is root's and survives.
        hosts.sh(OLD, f"until pgrep -f BECOME-SUCCESS; do sleep 0.02; done; pkill -KILL -f '^sshd: {USER}'")
        runs.wait_for_phase(process, "Install files")
        process.kill()

    assert process.returncode == -signal.SIGKILL
    assert "plain-2: reconnected" in "".join(runs.said)


@long_run
def test_a_run_is_killed_while_the_control_plane_starts(runs: Runs) -> None:
    with runs.start() as process:
        runs.wait_for_phase(process, "Start etcd")
        process.kill()

    assert process.returncode == -signal.SIGKILL


def test_final_run_completes_and_rejects_a_concurrent_run(runs: Runs, kubectl) -> None:
    with runs.start() as process:
        runs.wait_for_phase(process, "Inspect the current state")
        process.send_signal(signal.SIGSTOP)  # so that it cannot finish before the second run checks the lock
        try:
            second = runs.person.provision("cluster", OTHER)
        finally:
            process.send_signal(signal.SIGCONT)

    assert_error(second, 1, "is being changed by another run", "Wait until it finishes, then run again.")
    assert process.returncode == 0, "".join(runs.said[-20:])
    assert "Test traffic (" in "".join(runs.said)
    assert kubectl("get", "nodes").count(" Ready ") == 3
    assert kubectl("get", "pods", "--all-namespaces") == ""
    again = runs.person.provision("cluster", OTHER)
    assert (again.code, again.out) == (0, f"Nothing to do: cluster {OTHER} is up to date.\n"), again.err


def planned(text: str) -> list[str]:
    """Return the file and unit changes reported for the first host, without timestamps."""
    return sorted(
        f"change {path}" if path else f"restart {unit}"
        for path, units in re.findall(r"plain-1: (?:change (.*)|restart (.*))", text)
        for unit in units.split(", ")
    )


def test_dry_run_matches_the_real_run_and_changes_nothing(
    person: Operator, hosts: Hosts, tmp_path: pathlib.Path
) -> None:
    root = hosts.root(MASTER)
    edited, unit = root / "etc/kubernetes/scheduler.conf", root / "etc/systemd/system/kube-proxy.service"
    original = unit.read_text()
    edited.write_text(edited.read_text() + "# by hand\n")
    unit.write_text(original.replace("HANSE_INPUTS=", "HANSE_INPUTS=0"))
    command = (
        "cluster",
        OTHER,
        "--inventory",
        write_inventory(hosts, tmp_path / "hosts.yaml", kubelet={"maxPods": 100}),
    )

    plan = person.provision(*command, "--dry-run")

    assert plan.code == 0, plan.err
    assert {
        "change /etc/kubernetes/scheduler.conf",
        "change /etc/systemd/system/kube-proxy.service",
        "change /etc/systemd/system/kubelet.service",
        "restart kubelet",
    } <= set(planned(plan.out))
    assert "restart kube-proxy" not in planned(plan.out), "it already runs with the repaired file's content"
    assert edited.read_text().endswith("# by hand\n")
    assert unit.read_text() != original
    [digest] = re.findall(r"--plan (\w+)", plan.out)
    other = person.provision("cluster", OTHER, "--plan", digest)
    assert (other.code, "is out of date" in other.err) == (2, True), other.err
    done = person.provision(*command, "--plan", digest)
    assert done.code == 0, done.err
    assert unit.read_text() == original
    assert planned(done.err) == planned(plan.out)


def canaries(folder: pathlib.Path, ssh_key: pathlib.Path) -> list[str]:
    """Return the lines of every private key's body, and of the entire file as encoded in JSON or a kubeconfig."""
    secrets = []
    for path in (*folder.glob("pki/**/*.key"), ssh_key):
        if path.name == "snapshot-public.key":
            continue
        if path.name == "snapshot.key":  # 32 bytes, not PEM
            secrets.append(base64.b64encode(path.read_bytes()).decode().rstrip("="))
            continue
        body = [line for line in path.read_text().splitlines() if len(line) > 40 and "PRIVATE" not in line]
        # The OpenSSH format starts with a common header and the public key.
        secrets += body[2:3] if path.name == "id_ed25519" else body[:2]
        secrets.append(base64.b64encode(path.read_bytes()).decode()[60:130])
    assert len(secrets) > 20
    return secrets


def test_no_secret_is_in_any_file_output_or_argument(
    runs: Runs, hosts: Hosts, password: Password, tmp_path: pathlib.Path
) -> None:
    home = runs.person.home
    secrets = [*canaries(home / "clusters" / OTHER, hosts.home.ssh_key), password.text]
    (tmp_path / "canaries").write_text("\n".join(secrets) + "\n")

    # Keys belong in pki/ and kubeconfigs.
    skipped = [
        "--exclude-dir=pki",
        *(f"--exclude={name}" for name in ("kubeconfig", "admin.conf", "merged-kubeconfig")),
    ]
    for search in (["-f", str(tmp_path / "canaries"), *skipped, str(home)], [password.text, str(home), "/dev/shm"]):
        files = run(["grep", "-rlF", *search])
        assert (files.out, files.code) == ("", 1), files.err
    assert [secret for secret in secrets if secret in "".join(runs.said)] == []
    received = b"\n".join(runs.listeners.heard)
    assert b"start_ansible.py" in received, "the runs' command lines were captured"
    assert [secret for secret in secrets if secret.encode() in received] == []
    for number in (MASTER, OLD, MINIMAL):
        assert hosts.sh(number, f"journalctl -o export | grep -cF {password.text} || true") == "0\n"


def test_runs_leave_no_processes_behind(runs: Runs) -> None:
    assert [path for pid in runs.processes for path in pathlib.Path("/dev/shm").glob(f"hanse-ansible-{pid}-*")] == []
    assert ansible_of(runs.person.home) == []
