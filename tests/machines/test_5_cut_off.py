"""
Interrupted runs, and checks that they leak no secrets.

Each run on a one-machine cluster is terminated in a different phase, and the next one resumes. The last run rejects a
second operator and completes the cluster. All processes and written files are searched for private keys.
"""

import base64
import contextlib
import dataclasses
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest

from tests.machines.conftest import BIN, Operator, Traces, ansible_of, long_run, run
from tests.machines.listeners import Listeners

NAME = "trouble"


@dataclasses.dataclass
class Story:
    """The runs so far."""

    person: Operator
    said: list[str] = dataclasses.field(default_factory=list)
    processes: list[int] = dataclasses.field(default_factory=list)

    def start(self) -> subprocess.Popen[str]:
        # Restore the default SIGINT handling, regardless of how the tests were started.
        started = subprocess.Popen(
            ["env", "--default-signal=INT", str(BIN / "provision"), "cluster", NAME, "--nodes", "1"],
            env={**os.environ, **self.person.env},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.processes.append(started.pid)
        return started

    def wait_for_phase(self, process: subprocess.Popen[str], ended_phase: str) -> None:
        """Read the output until the phase has ended."""
        assert process.stderr is not None
        for line in process.stderr:
            self.said.append(line)
            if re.search(rf"  {ended_phase} \(", line):
                return
        pytest.fail(f"the run ended before {ended_phase}: {''.join(self.said[-8:])}")

    def end(self, process: subprocess.Popen[str]) -> int:
        assert process.stderr is not None
        self.said += process.stderr.readlines()
        process.stderr.close()
        return process.wait(60)


@pytest.fixture(scope="module")
def listeners() -> Iterator[Listeners]:
    with Listeners() as all_ears:
        yield all_ears


@pytest.fixture(scope="module")
def story(operator: Operator, listeners: Listeners) -> Iterator[Story]:
    home = operator.home.with_name(f"{operator.home.name}-cut-off")
    home.mkdir(parents=True, exist_ok=True)
    (operator.home / "cache").mkdir(exist_ok=True)
    with contextlib.suppress(FileExistsError):
        (home / "cache").symlink_to(operator.home / "cache")
    person = dataclasses.replace(operator, home=home)
    person.provision("destroy", NAME, "--purge")
    yield Story(person)
    gone = person.provision("destroy", NAME, "--purge")
    assert gone.code in (0, 2), gone.err  # on failure, keep the journal that lists what is left
    shutil.rmtree(home)


@pytest.mark.parametrize(
    ("phase", "seconds"),
    [
        pytest.param("Issue certificates", 0.1, id="while machines are created", marks=long_run),
        pytest.param("Check the hosts", 1.5, id="while Ansible runs"),
    ],
)
def test_ctrl_c_ends_a_run_with_a_message(story: Story, phase: str, seconds: float) -> None:
    process = story.start()
    story.wait_for_phase(process, phase)
    time.sleep(seconds)

    process.send_signal(signal.SIGINT)
    code = story.end(process)

    assert code == 130, "".join(story.said[-10:])
    assert story.said[-1] == "Interrupted. Run the same command to resume.\n"
    assert not any("  Start etcd (" in line for line in story.said), "the run continued with later phases"


def test_cluster_can_be_destroyed_after_ctrl_c(story: Story) -> None:
    done = story.person.provision("destroy", NAME, "--purge")

    assert done.code == 0, done.err


@pytest.mark.parametrize(
    ("phase", "seconds"),
    [
        pytest.param("Issue certificates", 0.15, id="while machines are created", marks=long_run),
        pytest.param("Issue certificates", 0.4, id="while the release is unpacked"),
        pytest.param("Check the hosts", 1.5, id="while files are installed", marks=long_run),
        pytest.param("Install files", 0.1, id="while etcd starts"),
        pytest.param("Start etcd", 0.2, id="while the control plane starts", marks=long_run),
    ],
)
def test_killed_run_is_resumed(story: Story, phase: str, seconds: float) -> None:
    process = story.start()
    story.wait_for_phase(process, phase)
    time.sleep(seconds)

    process.kill()

    assert story.end(process) == -signal.SIGKILL


def test_final_run_completes_and_rejects_a_concurrent_run(story: Story) -> None:
    process = story.start()
    story.wait_for_phase(process, "Inspect the current state")

    process.send_signal(signal.SIGSTOP)  # so that it cannot finish before the second run checks the lock
    try:
        second = story.person.provision("cluster", NAME)
    finally:
        process.send_signal(signal.SIGCONT)
    code = story.end(process)

    assert (second.code, "is being changed by another run" in second.err) == (1, True), second.err
    assert "Wait until it finishes, then run again." in second.err
    assert code == 0, "".join(story.said[-20:])
    kubeconfig = story.person.home / "clusters" / NAME / "kubeconfig"
    nodes = run([story.person.kubectl_binary, f"--kubeconfig={kubeconfig}", "get", "nodes"])
    assert nodes.out.count(" Ready ") == 1, nodes.out + nodes.err
    again = story.person.provision("cluster", NAME)
    assert (again.code, again.out) == (0, f"Nothing to do: cluster {NAME} is up to date.\n"), again.err


def planned(text: str) -> list[str]:
    """Return the file and unit changes reported for the first host, without timestamps."""
    return sorted(
        f"change {path}" if path else f"restart {unit}"
        for path, units in re.findall(rf"{NAME}-1: (?:change (.*)|restart (.*))", text)
        for unit in units.split(", ")
    )


def test_dry_run_matches_the_real_run_and_changes_nothing(story: Story) -> None:
    root = story.person.home / "clusters" / NAME / "machines" / f"{NAME}-1" / "root"
    edited, unit = root / "etc/kubernetes/scheduler.conf", root / "etc/systemd/system/kube-proxy.service"
    original = unit.read_text()
    edited.write_text(edited.read_text() + "# by hand\n")
    unit.write_text(original.replace("HANSE_INPUTS=", "HANSE_INPUTS=0"))
    command = ("cluster", NAME, "--nodes", "2")  # adding a worker taints the master

    plan = story.person.provision(*command, "--dry-run")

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
    other = story.person.provision("cluster", NAME, "--plan", digest)
    assert (other.code, "is out of date" in other.err) == (2, True), other.err
    done = story.person.provision(*command, "--plan", digest)
    assert done.code == 0, done.err
    assert unit.read_text() == original
    assert planned(done.err) == planned(plan.out)


def canaries(folder: pathlib.Path) -> list[str]:
    """Return the lines of every private key's body, and of the entire file as encoded in JSON or a kubeconfig."""
    secrets = []
    for path in (*folder.glob("pki/**/*.key"), folder / "ssh" / "id_ed25519"):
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


def test_no_key_is_in_any_file_output_or_argument(story: Story, listeners: Listeners, tmp_path: pathlib.Path) -> None:
    folder = story.person.home / "clusters" / NAME
    secrets = canaries(folder)
    (tmp_path / "canaries").write_text("\n".join(secrets) + "\n")

    # Keys belong in pki/, ssh/ and kubeconfigs. Skip the machines' disks, whose keys are also in pki/.
    skipped = ["pki", "root", "proc", "sys", "releases"]
    names = ["kubeconfig", "admin.conf", "merged-kubeconfig", "id_ed25519"]
    search = run(
        ["grep", "-rlFf", str(tmp_path / "canaries"), *(f"--exclude-dir={name}" for name in skipped),
         *(f"--exclude={name}" for name in names), str(story.person.home)]
    )  # fmt: skip

    assert (search.out, search.code) == ("", 1), search.err
    message = "".join(story.said)
    assert [secret for secret in secrets if secret in message] == []
    received = b"\n".join(listeners.heard)
    assert b"start_ansible.py" in received, "the runs' command lines were captured"
    assert [secret for secret in secrets if secret.encode() in received] == []


def test_runs_leave_no_processes_behind(story: Story) -> None:
    runs = story.processes
    assert [path for pid in runs for path in pathlib.Path("/dev/shm").glob(f"hanse-ansible-{pid}-*")] == []
    assert ansible_of(story.person.home) == []


def test_destroy_removes_everything_after_many_interrupted_runs(story: Story) -> None:
    traces = Traces.of(story.person.home, NAME)

    done = story.person.provision("destroy", NAME, "--purge")

    assert done.code == 0, done.err
    assert traces.found() == {"links": [], "nft": [], "mounts": [], "processes": []}
