"""SSH aliases, host names, passwords and hooks, against SSH servers on loopback."""

import asyncio
import dataclasses
import io
import os
import pathlib
from collections.abc import Iterator

import asyncssh
import pytest

from inventory.errors import InvalidInventoryError
from inventory.model import ClusterSpec, HostSpec, Role, SshSettings
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.hooks import HookFailedError, require_playbooks, run_hook
from provisioner.actions.host_names import with_addresses
from provisioner.actions.inventory_file import InventoryFile
from provisioner.errors import InventoryError
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.connect import disconnect
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import AuthenticationFailedError, SshAccess, local_address
from tests.integration.loopback_sshd import running_sshd


@pytest.fixture(autouse=True)
def ssh_config(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    path = tmp_path / "config"
    path.touch()
    monkeypatch.setenv("HANSE_SSH_CONFIG", str(path))
    return path


def load(
    folder: pathlib.Path, text: str, access: SshAccess | None = None, known: tuple[HostSpec, ...] = ()
) -> HostSpec:
    file = with_addresses(InventoryFile(text, str(folder / "hosts.yaml")), known, access, print)
    return describe_options(ClusterHome(folder, "dev"), ClusterOptions(inventory=file)).spec.hosts[0]


def test_alias_provides_the_settings_that_the_inventory_omits(tmp_path: pathlib.Path, ssh_config: pathlib.Path) -> None:
    key = tmp_path / "key"
    key.touch()
    ssh_config.write_text(
        f"Host m1\n HostName 192.0.2.11\n User deployer\n Port 2201\n IdentityFile {key}\n ProxyJump gate\n"
        "Host gate\n HostName 198.51.100.7\n User jump\nHost tunnel\n ProxyCommand true\n"
    )

    host = load(tmp_path, "hosts: [{name: m1}]")
    assert host.address == "192.0.2.11"
    assert host.ssh == SshSettings(
        user="deployer", port=2201, key=str(key), bastion="jump@198.51.100.7:22", become=True
    )

    host = load(tmp_path, "ssh: {user: root}\nhosts: [{name: a, address: 192.0.2.5, ssh: {address: m1, port: 22}}]")
    assert (host.address, host.reached_at, host.ssh.user, host.ssh.port) == ("192.0.2.5", "192.0.2.11", "root", 22)

    assert load(tmp_path, "hosts: [{name: m1, address: 192.0.2.5}]").ssh == SshSettings()
    with pytest.raises(InventoryError, match="ProxyCommand is not supported"):
        load(tmp_path, "hosts: [{name: tunnel}]")


@pytest.mark.parametrize(
    ("jump", "bastion"),
    [
        ("jump@198.51.100.7", "jump@198.51.100.7:22"),
        ("ssh://jump@198.51.100.7:2200", "jump@198.51.100.7:2200"),
    ],
)
def test_jump_host_can_be_an_address(tmp_path, ssh_config, jump, bastion):
    ssh_config.write_text(
        f"Host m1\n HostName 192.0.2.11\n ProxyJump {jump}\nHost m2\n HostName 192.0.2.12\n ProxyJump gate,{jump}\n"
    )

    assert load(tmp_path, "hosts: [{name: m1}]").ssh.bastion == bastion
    with pytest.raises(InventoryError, match="only one jump host"):
        load(tmp_path, "hosts: [{name: m2}]")


def test_host_name_is_resolved_and_errors_keep_their_lines(tmp_path: pathlib.Path) -> None:
    assert load(tmp_path, "hosts: [{name: a, address: localhost}]").address == "127.0.0.1"
    with pytest.raises(InvalidInventoryError, match=r'hosts.yaml:3:15: hosts\[1\].address: "192.0.2" is not an IP'):
        load(tmp_path, "hosts:\n  - {name: a, address: localhost}\n  - {name: b, address: 192.0.2}")


def test_operator_can_use_another_user_and_key(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HANSE_SSH_USER", "colleague")
    monkeypatch.setenv("HANSE_SSH_KEY", str(tmp_path / "own"))

    host = load(tmp_path, "ssh: {key: other}\nhosts: [{name: a, address: 192.0.2.5}]")

    assert host.ssh == SshSettings(user="colleague", key=str(tmp_path / "own"), become=True)


class PasswordServer(asyncssh.SSHServer):
    def __init__(self, connections: list[asyncssh.SSHServerConnection]) -> None:
        self._connections = connections

    def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
        self._connections.append(conn)

    def password_auth_supported(self) -> bool:
        return True

    def validate_password(self, username: str, password: str) -> bool:
        return password == "open sesame"


async def test_address_behind_nat_is_discovered_once_with_a_password(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run_behind_nat(process: asyncssh.SSHServerProcess) -> None:
        env = {"PATH": os.environ["PATH"], "SSH_CONNECTION": "198.51.100.1 40000 192.0.2.9 22"}
        shell = await asyncio.create_subprocess_shell(process.command, env=env, stdout=asyncio.subprocess.PIPE)
        process.stdout.write((await shell.communicate())[0].decode())
        process.exit(0)

    keys = [asyncssh.generate_private_key("ssh-ed25519")]
    monkeypatch.setenv("HOME", str(tmp_path))  # no default keys
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    access = SshAccess(known_hosts=tmp_path / "known_hosts", accept_new_host_keys=True, password="open sesame")
    connections: list[asyncssh.SSHServerConnection] = []
    async with asyncssh.listen(
        "127.0.0.1",
        0,
        server_factory=lambda: PasswordServer(connections),
        server_host_keys=keys,
        process_factory=run_behind_nat,
    ) as server:
        text = f"hosts: [{{name: localhost, ssh: {{port: {server.get_port()}}}}}]"
        host = await asyncio.to_thread(load, tmp_path, text, access)
        with pytest.raises(AuthenticationFailedError, match="Check the SSH password"):
            await asyncio.to_thread(local_address, host, dataclasses.replace(access, password="wrong"))
        for connection in connections:
            connection.abort()
            await connection.wait_closed()
        await asyncio.sleep(0)  # the event loop closes the sockets in its next iteration

    assert (host.address, host.reached_at) == ("192.0.2.9", "127.0.0.1")
    assert load(tmp_path, text, access, known=(host,)) == host, "the server is gone, so this needed no login"
    assert "sesame" not in repr(access)


@pytest.fixture
def run(tmp_path: pathlib.Path) -> Iterator[Run]:
    with running_sshd(tmp_path) as sshd:
        host = dataclasses.replace(sshd.spec(), roles=frozenset({Role.NODE}))
        home = ClusterHome(tmp_path, "dev")
        yield Run(
            spec=ClusterSpec(name="dev", hosts=(host, dataclasses.replace(host, name="other"))),
            home=home,
            provider=ExistingMachines(),
            access=SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=True),
            progress=PlainProgress(io.StringIO()),
        )


@pytest.mark.needs_root
@pytest.mark.timeout(300)
async def test_hook_runs_on_its_hosts_only_and_stops_at_a_real_failure(run: Run, tmp_path: pathlib.Path) -> None:
    playbook = tmp_path / "my hook.yml"
    playbook.write_text(f"""
- {{hosts: workers, tasks: []}}
- {{hosts: other, tasks: []}}
- hosts: k8s_cluster:&kube_node
  gather_facts: false
  tasks:
    - {{name: Tolerated, fail: , ignore_errors: true}}
    - shell: echo {{{{ hanse_hook }}}} {{{{ inventory_hostname }}}} {{{{ hanse_cluster.name }}}} >> {tmp_path}/hooks
- hosts: localhost
  gather_facts: false
  tasks:
    - {{name: Check the pool, fail: {{msg: not drained}}}}
""")
    hooks = {"before_drain": (str(playbook), str(tmp_path / "missing.yml"))}
    output = io.StringIO()
    run = dataclasses.replace(run, spec=dataclasses.replace(run.spec, hooks=hooks), progress=PlainProgress(output))

    try:
        with pytest.raises(HookFailedError, match=r"failed: localhost: Check the pool: not drained"):
            await run_hook(run, "before_drain", run.spec.hosts[:1])
    finally:
        await disconnect(run)

    assert (tmp_path / "hooks").read_text() == "before_drain loop dev\n"
    assert "warning: the play for workers in my hook.yml did nothing" in output.getvalue()
    assert "skip the play for other in my hook.yml" in output.getvalue()
    with pytest.raises(InventoryError, match=r"there is no file .*missing\.yml"):
        require_playbooks(run.spec, "drain")
