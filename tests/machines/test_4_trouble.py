"""
Misconfigured hosts, interrupted runs, and a cluster on existing hosts.

Two plain machines represent existing hosts, on which the cluster must leave nothing behind. One is the bastion for
both, and sudo requires a password.
"""

import dataclasses
import datetime as dt
import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from provisioner.actions.describe import describe_record
from provisioner.machines import nspawn
from provisioner.machines.nspawn_process import inits
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.state import ClusterHome
from tests.machines.bastion_hosts import USER, Password, create_sudo_user, password_in, unpack_sudo
from tests.machines.conftest import BIN, Done, Operator, ansible_of, run
from tests.machines.existing_hosts import OTHER, hosts as hosts, person as person, static
from tests.machines.listeners import Listeners
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

SNAPSHOT = r"""
ip -br link | sed 's/[@ ].*//'; ip -4 -br address show host0 | awk '{print $3, $4}'
awk '$2 !~ "^(/tmp|/var/tmp|/run/cred)" {print "mount", $2}' /proc/mounts
ps -eo args | grep -e '^/opt/hanse' -e '^/pause' -e containerd | grep -v grep
find / -xdev \( -path /proc -o -path /sys -o -path /tmp -o -path /run -o -path /var/log -o -path /var/tmp \) -prune \
  -o -print
find /run /var/lib /var/log -not -path '/run/[cs]*' -not -path '/run/udev*' -not -path '/var/log/journal*'
cut -d: -f1 /etc/passwd /etc/group; ip rule; ip route show table all; find /sys/fs/cgroup -name 'kubepods*'
"""


MANIFEST = r"""
python3 - <<'END'
import hashlib, os, stat
skipped = ("/proc", "/sys", "/dev", "/tmp", "/run", "/var/tmp", "/var/log", "/root/.ssh")
for folder, folders, files in os.walk("/"):
    folders[:] = sorted(one for one in folders if os.path.join(folder, one) not in skipped)
    for name in sorted(files + folders):
        path = os.path.join(folder, name)
        found = os.lstat(path)
        content = ""
        if stat.S_ISLNK(found.st_mode):
            content = os.readlink(path)
        elif stat.S_ISREG(found.st_mode):
            with open(path, "rb") as file:
                content = hashlib.sha256(file.read()).hexdigest()
        print(f"{path} {found.st_mode:o} {found.st_uid}:{found.st_gid} {content}")
END
"""
KEPT_BY_THE_SYSTEM = (
    "/etc/passwd- ", "/etc/group- ", "/etc/shadow- ", "/etc/gshadow- ",  # useradd's backup files
    "/var/lib/containerd 4",  # the host's own mount: containerd restricts its mode, and the mount remains
    "/var/lib/systemd/", "/etc/.pwd.lock ", "/var/cache/ldconfig/",
)  # fmt: skip
"""Files that Debian writes on its own, or keeps after a user is removed."""


@pytest.fixture
def inventory(hosts: Hosts, tmp_path: pathlib.Path) -> str:
    return hosts.write_inventory(tmp_path / "hosts.yaml")


@pytest.fixture(scope="module")
def password(person: Operator, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Password]:
    """Create a user on the hosts who needs a password for sudo, and yield the password."""
    sudo = unpack_sudo(tmp_path_factory.mktemp("sudo"))
    with password_in(person.home.with_name(f"{person.home.name}-password")) as known:
        for number in range(2):
            create_sudo_user(hosts.ssh(number), sudo, known)
        yield known
    shutil.rmtree(known.file.parent)


@pytest.fixture
def roundabout(hosts: Hosts, password: Password, tmp_path: pathlib.Path) -> str:
    """An inventory that reaches the same hosts through a bastion and sudo."""
    how = f", user: {USER}, become: true, bastion: '{USER}@{hosts.spec.hosts[1].address}:22'"
    return hosts.write_inventory(tmp_path / "roundabout.yaml", how=how)


def assert_error(done: Done, code: int, *message: str) -> None:
    assert done.code == code, f"exit code {done.code}: {done.err}{done.out}"
    for words in message:
        assert words in done.err, done.err
    assert "Traceback" not in done.err


def test_unknown_host_key_is_rejected_with_its_fingerprint(person: Operator, inventory: str) -> None:
    done = static(person, inventory)

    assert_error(done, 4, "plain-1: the host's key is not known", "plain-2: ", "SHA256:", "--accept-new-host-keys")
    assert not (person.home / "clusters" / OTHER).exists(), "nothing was created, so no state is kept"


def test_changed_host_key_aborts_before_login(person: Operator, hosts: Hosts, inventory: str) -> None:
    home = ClusterHome(person.home, OTHER)
    home.make()
    stranger = nspawn.ensure_key(person.home / "stranger")
    home.known_hosts.write_text("".join(f"{host.address} {stranger}\n" for host in hosts.spec.hosts))
    count = "grep -c -e Accepted -e Failed -e 'authenticating user' || true"
    logins = f"journalctl --sync; journalctl -u ssh -o cat | {count}"
    before = hosts.sh(0, logins)
    try:
        done = static(person, inventory, "--accept-new-host-keys")
    finally:
        home.remove()

    assert_error(done, 4, "the host's key has changed", "pinned is SHA256:", "otherwise do not continue")
    assert int(hosts.sh(0, logins)) == int(before) + 1, "the only new login is the test's own"


def test_wrong_key_and_unreachable_host_are_reported_together(
    person: Operator, hosts: Hosts, tmp_path: pathlib.Path
) -> None:
    nspawn.ensure_key(tmp_path / "wrong")
    away = hosts.spec.hosts[0].address.rpartition(".")[0] + ".77"
    file = hosts.write_inventory(
        tmp_path / "h.yaml", key=str(tmp_path / "wrong"), more=f"  - {{name: away, address: {away}}}"
    )

    done = static(person, file, "--accept-new-host-keys")

    assert_error(done, 4, "plain-1: the host rejected the login", "Check `ssh.user` and `ssh.key`", "plain-2: ",
                 f"away: no response: {away}:22", "TCP 22 is open")  # fmt: skip


def test_all_preflight_errors_are_reported_before_any_change(person: Operator, hosts: Hosts, inventory: str) -> None:
    hosts.sh(0, "mkdir -p /opt/hanse/releases && mount -t tmpfs -o size=8m none /opt/hanse/releases")
    hosts.sh(1, "nohup python3 -m http.server 10250 >/dev/null 2>&1 & echo $! > /run/stranger")
    try:
        listening = f"grep -hs ':{10250:04X} 0*:0000 0A ' /proc/net/tcp /proc/net/tcp6 || true"
        eventually(lambda: hosts.sh(1, listening), "the port is in use")
        done = static(person, inventory, "--accept-new-host-keys")
        planned = static(person, inventory, "--accept-new-host-keys", "--dry-run")
    finally:
        hosts.sh(0, "umount /opt/hanse/releases && rm -r /opt/hanse")
        hosts.sh(1, "kill $(cat /run/stranger); rm /run/stranger")

    for reported in (done, planned):
        assert_error(reported, 3, "plain-1: the host failed preflight checks: /opt/hanse/releases has 8 MB free",
                    "Make 1024 MB free",
                    "plain-2: the host failed preflight checks: "
                    "port 10250 of kubelet is in use by python3")  # fmt: skip
    assert not (person.home / "clusters" / OTHER / "pki").exists()
    assert "/etc/kubernetes" not in hosts.sh(0, "find /etc -name 'kube*'")


def test_hosts_of_kubeadm_and_k3s_are_rejected(person: Operator, hosts: Hosts, inventory: str) -> None:
    hosts.sh(0, "mkdir -p /etc/kubernetes/manifests && touch /etc/kubernetes/manifests/etcd.yaml")
    hosts.sh(1, "mkdir -p /var/lib/rancher/k3s/agent")
    try:
        done = static(person, inventory, "--accept-new-host-keys")
    finally:
        hosts.sh(0, "rm -r /etc/kubernetes")
        hosts.sh(1, "rm -r /var/lib/rancher")

    assert_error(done, 3, "plain-1: the host has a kubeadm installation", "`kubeadm reset`",
                 "plain-2: the host has a k3s installation", "`k3s-uninstall.sh`")  # fmt: skip
    assert ClusterHome(person.home, OTHER).read_record() is None


def test_wrong_sudo_password_is_reported_and_tried_once(
    person: Operator, hosts: Hosts, password: Password, roundabout: str
) -> None:
    tries = "journalctl --sync; journalctl -t sudo -o cat | grep -c 'authentication failure' || true"
    before = int(hosts.sh(0, tries))
    password.file.write_text("another\n")
    try:
        done = static(person, roundabout, "--accept-new-host-keys")
    finally:
        password.file.write_text(password.text + "\n")

    assert_error(done, 4, "plain-1: sudo rejected the password", f"user {USER}", "plain-2: ")
    assert int(hosts.sh(0, tries)) == before + 1, "three failures often lock the account"


def test_requiretty_is_reported_with_the_line_that_lifts_it(person: Operator, hosts: Hosts, roundabout: str) -> None:
    """The later tests create the cluster with both lines in place."""
    hosts.sh(0, "echo 'Defaults requiretty' >> /etc/sudoers")
    done = static(person, roundabout, "--accept-new-host-keys")
    exception = f"Defaults:{USER} !requiretty"
    hosts.sh(0, f"echo '{exception}' >> /etc/sudoers")

    assert_error(done, 4, "plain-1: sudo requires a terminal", "you must have a tty", f"`{exception}`")


def test_bastion_without_forwarding_is_reported(person: Operator, hosts: Hosts, roundabout: str) -> None:
    setting = "/etc/ssh/sshd_config.d/refuse.conf"
    hosts.sh(1, f"echo 'AllowTcpForwarding no' > {setting}; systemctl reload ssh")
    try:
        done = static(person, roundabout, "--accept-new-host-keys")
    finally:
        hosts.sh(1, f"rm {setting}; systemctl reload ssh")

    assert_error(done, 4, "plain-1: the bastion does not forward connections to the host",
                 f"{USER}@{hosts.spec.hosts[1].address}:22",
                 "AllowTcpForwarding yes")  # fmt: skip


@pytest.fixture(scope="module")
def bare(hosts: Hosts, password: Password) -> list[list[str]]:
    """The state of the hosts before the cluster is installed."""
    return [sorted(set(hosts.sh(number, SNAPSHOT).splitlines())) for number in range(2)]


@pytest.fixture(scope="module")
def manifests(hosts: Hosts, password: Password) -> list[set[str]]:
    """The path, mode, owner and content of every file before the cluster is installed."""
    return [manifest(hosts, number) for number in range(2)]


def manifest(hosts: Hosts, number: int) -> set[str]:
    lines = hosts.sh(number, MANIFEST).splitlines()
    assert len(lines) > 1000
    return {line for line in lines if not line.startswith(KEPT_BY_THE_SYSTEM)}


def test_a_run_is_killed_while_the_bundle_is_sent(
    person: Operator, hosts: Hosts, bare: list[list[str]], manifests: list[set[str]], roundabout: str
) -> None:
    """The next test continues from the state that this one leaves."""
    argv = [str(BIN / "provision"), "cluster", OTHER, "--inventory", roundabout, "--accept-new-host-keys"]
    environment = {**os.environ, **person.env}
    with subprocess.Popen(argv, env=environment, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as cut:
        assert cut.stderr is not None
        assert any("Check the hosts (" in line for line in cut.stderr)
        releases = hosts.root(0) / "opt/hanse/releases"
        eventually(lambda: any(releases.glob("*.partial/[!.]*")), "the first file is unpacked")
        cut.kill()

    left = eventually(lambda: hosts.sh(0, "ls /opt/hanse/releases"), "the stream has ended there")
    assert left.endswith(".partial\n"), left


def cut_connections(hosts: Hosts, number: int) -> None:
    """Kill the operator's SSH connections once Ansible is running. The test's own connection is root's and survives."""
    hosts.sh(number, f"until pgrep -f BECOME-SUCCESS; do sleep 0.02; done; pkill -KILL -f '^sshd: {USER}'")


def test_existing_hosts_become_a_cluster_despite_lost_connections(
    person: Operator, hosts: Hosts, bare: list[list[str]], password: Password, roundabout: str
) -> None:
    """A single run succeeds although all connections to a host, including Ansible's, are cut midway."""
    argv = [str(BIN / "provision"), "cluster", OTHER, "--inventory", roundabout, "--accept-new-host-keys"]
    message = []
    with (
        Listeners() as listeners,
        subprocess.Popen(argv, env={**os.environ, **person.env}, stderr=subprocess.PIPE, text=True) as making,
    ):
        assert making.stderr is not None
        for line in making.stderr:
            message.append(line)
            if "Push the bundle (" in line:
                cut_connections(hosts, 0)
    assert making.returncode == 0, "".join(message)
    assert "plain-1: reconnected" in "".join(message)

    received = b"\n".join(listeners.heard)
    assert b"start_ansible.py" in received, "the run's command lines were captured"
    assert password.text.encode() not in received
    assert password.text not in "".join(message)
    written = run(["grep", "-rlF", password.text, str(person.home / "clusters" / OTHER), "/dev/shm"])
    assert (written.out, written.code) == ("", 1), written.err
    for number in range(2):
        assert hosts.sh(number, f"journalctl -o export | grep -cF {password.text} || true") == "0\n"

    kubectl = [person.kubectl_binary, f"--kubeconfig={person.home}/clusters/{OTHER}/kubeconfig"]
    assert run([*kubectl, "get", "nodes"]).out.count(" Ready ") == 2
    assert "Test traffic (" in "".join(message)
    assert run([*kubectl, "get", "pods", "--all-namespaces"]).err == "No resources found\n"

    again = person.provision("cluster", OTHER, "--provider", "static")
    assert (again.code, again.out) == (0, f"Nothing to do: cluster {OTHER} is up to date.\n"), again.err

    # Leave a workload running for the destroy tests.
    run([*kubectl, "create", "deployment", "web", "--image=hanse.local/web:1", "--replicas=2"])
    ready = "jsonpath={.status.readyReplicas}"
    eventually(lambda: run([*kubectl, "get", "deployment", "web", "-o", ready]).out == "2", "pods run")


CLUSTER_STATE = r"""
find /etc/kubernetes /etc/systemd/system /var/lib/hanse/files -type f -printf '%p %i %C@\n' | sort
ls /opt/hanse/releases; systemctl show --property=InvocationID etcd kube-apiserver containerd kubelet
"""


def test_a_second_machine_changes_nothing_on_the_hosts(
    person: Operator, hosts: Hosts, inventory: str, tmp_path: pathlib.Path
) -> None:
    """It has the same inventory and SSH key, first without any state and then with the CAs of another cluster."""
    second = dataclasses.replace(person, home=tmp_path / "second")
    second.home.mkdir()
    (second.home / "cache").symlink_to(person.home / "cache")
    own, other = ClusterHome(person.home, OTHER), ClusterHome(second.home, OTHER)
    before = [hosts.sh(number, CLUSTER_STATE) for number in range(2)]
    rejected = ("plain-1: the host belongs to another cluster", "plain-2: the host belongs to another cluster")

    assert_error(
        static(second, inventory, "--accept-new-host-keys"), 3, *rejected, "has no CA", "copy its current state"
    )
    assert not other.path.exists(), "the next run starts from the same state"

    record = own.read_record()
    assert record is not None
    other.write_record(record)
    shutil.copy(own.known_hosts, other.known_hosts)
    issue_certificates(describe_record(other, record), other.pki, dt.datetime.now(dt.UTC))
    for command in ("cluster", "destroy"):
        assert_error(second.provision(command, OTHER), 3, *rejected, "is unknown to the state in")
    assert other.read_record() == record
    assert second.provision("destroy", OTHER, "--forget-unreachable").code == 0

    assert not other.path.exists()
    assert [hosts.sh(number, CLUSTER_STATE) for number in range(2)] == before


def test_second_operator_is_rejected_while_a_host_is_locked(person: Operator, hosts: Hosts, inventory: str) -> None:
    """A process on the host holds the first operator's lock, so any other operator sees it."""
    holder = (
        "import fcntl,time; f=open('/run/hanse-provision.lock','w'); fcntl.flock(f,2); f.write('eve@desk'); f.flush()"
    )
    hosts.sh(1, f'nohup python3 -c "{holder}; time.sleep(600)" >/dev/null 2>&1 & echo $! > /run/holder')
    hosts.sh(1, "systemctl stop cluster-dns")
    try:
        eventually(lambda: hosts.sh(1, "grep -s eve@desk /run/hanse-provision.lock || true"), "the lock is held")
        done = person.provision("cluster", OTHER, "--provider", "static")
    finally:
        hosts.sh(1, "kill $(cat /run/holder); rm /run/holder")
    assert_error(done, 1, "plain-2: another operator is changing this host", "eve@desk", "Wait until that run ends")

    healed = person.provision("cluster", OTHER, "--provider", "static")
    assert healed.code == 0, healed.err


def test_destroy_cleans_reachable_hosts_and_lists_the_others(
    person: Operator, hosts: Hosts, bare: list[list[str]]
) -> None:
    hosts.machines.kill("plain-1")

    done = person.provision("destroy", OTHER)

    assert_error(done, 4, "1 of 2 hosts were not cleaned", "plain-1: no response", "--forget-unreachable")
    assert "plain-2" not in done.err.rpartition("Error:")[2]
    assert left_on(hosts, 1, bare) == []


def test_cleaned_host_is_identical_to_its_original_state(hosts: Hosts, manifests: list[set[str]]) -> None:
    assert sorted(manifests[1] ^ manifest(hosts, 1)) == []


def test_unreachable_host_is_cleaned_when_it_returns(person: Operator, hosts: Hosts, bare: list[list[str]]) -> None:
    rejected = person.provision("cluster", OTHER, "--provider", "static")
    assert_error(rejected, 1, f"cluster {OTHER} is partially destroyed", f"provision destroy {OTHER}")
    hosts.machines.start("plain-1")
    hosts.await_boot(0)

    done = person.provision("destroy", OTHER, "--purge")

    assert done.code == 0, done.err
    assert left_on(hosts, 0, bare) == []
    assert not (person.home / "clusters" / OTHER).exists()
    assert ansible_of(person.home) == []


def left_on(hosts: Hosts, number: int, bare: list[list[str]]) -> list[str]:
    """Return what is left on a host. Runs this machine's `nft`, because hosts do not have it."""
    (process,) = inits(hosts.root(number))
    tables = run(["nsenter", f"--target={process}", "--net", "nft", "list", "tables"])
    assert tables.code == 0, tables.err
    lines = hosts.sh(number, SNAPSHOT).splitlines()
    assert lines
    return [line for line in lines if line not in bare[number]] + tables.out.splitlines()
