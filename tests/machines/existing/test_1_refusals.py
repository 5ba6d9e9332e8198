"""Misconfigured hosts are rejected before anything changes."""

from tests.machines.bastion_hosts import USER, Password
from tests.machines.conftest import Operator
from tests.machines.existing.story import MASTER, MINIMAL, assert_error
from tests.machines.existing_hosts import OTHER, static
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually


def test_unknown_host_key_is_rejected_with_its_fingerprint(person: Operator, direct_inventory: str) -> None:
    done = static(person, direct_inventory)

    assert_error(done, 4, "plain-1: the host's key is not known", "plain-2: ", "SHA256:", "--accept-new-host-keys")
    assert not (person.home / "clusters" / OTHER).exists(), "nothing was created, so no state is kept"


def test_all_preflight_errors_are_reported_before_any_change(
    person: Operator, hosts: Hosts, direct_inventory: str
) -> None:
    hosts.sh(0, "mkdir -p /opt/hanse/releases && mount -t tmpfs -o size=8m none /opt/hanse/releases")
    hosts.sh(1, "nohup python3 -m http.server 10250 >/dev/null 2>&1 & echo $! > /run/stranger")
    try:
        listening = f"grep -hs ':{10250:04X} 0*:0000 0A ' /proc/net/tcp /proc/net/tcp6 || true"
        eventually(lambda: hosts.sh(1, listening), "the port is in use")
        done = static(person, direct_inventory, "--accept-new-host-keys")
        planned = static(person, direct_inventory, "--accept-new-host-keys", "--dry-run")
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


def test_wrong_sudo_password_is_reported_and_tried_once(
    person: Operator, hosts: Hosts, password: Password, inventory: str
) -> None:
    tries = "journalctl --sync; journalctl -t sudo -o cat | grep -c 'authentication failure' || true"
    before = int(hosts.sh(0, tries))
    password.file.write_text("another\n")
    try:
        done = static(person, inventory, "--accept-new-host-keys")
    finally:
        password.file.write_text(password.text + "\n")

    assert_error(done, 4, "plain-1: sudo rejected the password", f"user {USER}", "plain-2: ")
    assert int(hosts.sh(0, tries)) == before + 1, "three failures often lock the account"


def test_requiretty_is_reported_with_the_line_that_lifts_it(person: Operator, hosts: Hosts, inventory: str) -> None:
    """The later tests create the cluster with both lines in place."""
    hosts.sh(0, "echo 'Defaults requiretty' >> /etc/sudoers")
    done = static(person, inventory, "--accept-new-host-keys")
    exception = f"Defaults:{USER} !requiretty"
    hosts.sh(0, f"echo '{exception}' >> /etc/sudoers")

    assert_error(done, 4, "plain-1: sudo requires a terminal", "you must have a tty", f"`{exception}`")


def test_bastion_without_forwarding_is_reported(person: Operator, hosts: Hosts, inventory: str) -> None:
    """Unlike a reload, a restart of sshd returns only when it listens again."""
    setting = "/etc/ssh/sshd_config.d/refuse.conf"
    hosts.sh(MASTER, f"echo 'AllowTcpForwarding no' > {setting}; systemctl restart ssh")
    try:
        done = static(person, inventory, "--accept-new-host-keys")
    finally:
        hosts.sh(MASTER, f"rm {setting}; systemctl restart ssh")

    assert_error(done, 4, "plain-1: the bastion does not forward connections to the host",
                 f"{USER}@{hosts.spec.hosts[MASTER].address}:22",
                 "AllowTcpForwarding yes")  # fmt: skip


def test_preflight_passes_without_python_and_leaves_nothing(person, hosts, inventory, original):
    assert hosts.sh(MINIMAL, "command -v python3; command -v zstd; command -v ip; true") == ""

    done = person.provision("preflight", OTHER, f"--inventory={inventory}", "--accept-new-host-keys")

    assert done.code == 0, done.err + done.out
    assert original.changed_on_the_minimal_host() == []
