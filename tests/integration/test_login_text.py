"""Logins that print text, use other shells or run no commands, with a real sshd, real shells, sudo and Ansible."""

import contextlib
import dataclasses
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from inventory.ansible_export import connection_variables
from provisioner.ansible_runs import start_ansible
from provisioner.errors import HostUnfitError, InventoryError
from provisioner.transports import session
from provisioner.transports.host_python import provide_runtime
from provisioner.transports.login import AuthenticationFailedError, NoLoginError, local_address
from provisioner.transports.login_shell import command_line
from provisioner.transports.ssh import connect, forced_command_option, run_forced_command
from tests.integration import loopback_sshd
from tests.long_runs import long_run
from tests.waiting import eventually

pytestmark = pytest.mark.needs_root

SSHD = loopback_sshd.SSHD
PASSWORD = "open sesame"
AWKWARD = 'it\'s a "line"\nand another!x \\ \\\\ \\0101 %s $HOME `id` ~ {a,b} (é)\n'
STARTUP_FILES = {"bash": ".bashrc", "zsh": ".zshenv", "tcsh": ".cshrc", "fish": ".config/fish/config.fish"}
AT_LOGOUT = {
    "bash": "trap 'printf Bye; printf Bye >&2' EXIT",
    "zsh": "zshexit() { printf Bye }",
    "tcsh": "",
    "fish": "function bye --on-event fish_exit; printf Bye; end",
}
GREETING = r"""
head -c 300000 /dev/zero | tr '\0' '#'; head -c 300000 /dev/zero | tr '\0' '#' >&2
printf 'sudo: a password is required\nSorry, try again.\nA guest is not allowed to log in.\n' >&2
printf '{"changed": true}\nsrc 192.0.2.7 \n\033[1mWelcome \377\376\0'; printf 'no newline \377' >&2
"""


@dataclasses.dataclass
class Login:
    sshd: loopback_sshd.Sshd
    home: pathlib.Path
    user: str = "guest"
    become: bool = False

    @property
    def spec(self):
        spec = self.sshd.spec()
        return dataclasses.replace(spec, ssh=dataclasses.replace(spec.ssh, user=self.user, become=self.become))

    def access(self, password=PASSWORD):
        return dataclasses.replace(self.sshd.access(self.sshd.host_key), become_password=password)

    def write(self, name, text):
        (self.home / name).parent.mkdir(parents=True, exist_ok=True)
        (self.home / name).write_text(text)

    @contextlib.asynccontextmanager
    async def connected(self):
        transport = await connect(self.spec, self.access())
        try:
            yield transport
        finally:
            await transport.close()


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Return a function that starts an sshd whose own /etc has the user `guest`."""
    with contextlib.ExitStack() as stack:

        def start(shell="bash", *, sudo="", changed="20000", expires="", settings=()):
            folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
            folder.chmod(0o755)
            home, etc = folder / "home", folder / "etc"
            for directory in (home, etc):
                directory.mkdir()
            os.chown(home, 61234, 61234)
            program = shutil.which(shell) or pytest.fail(f"{shell} is not installed")
            hashed = subprocess.check_output(["openssl", "passwd", "-6", PASSWORD], text=True).strip()
            added = {"passwd": f"guest:x:61234:61234::{home}:{program}", "group": "guest:x:61234:"}
            for name, line in added.items():
                (etc / name).write_text(f"{pathlib.Path('/etc', name).read_text()}{line}\n")
            (etc / "shadow").write_text(f"guest:{hashed}:{changed}:0:99999:7::{expires}:\nroot:*:20000::::::\n")
            (etc / "sudoers").write_text(f"Defaults lecture=always, !fqdn\n{sudo and f'guest ALL=(ALL) {sudo}: ALL'}\n")
            (etc / "sudoers").chmod(0o440)
            wrapper = folder / "sshd"
            wrapper.write_text(
                '#!/bin/sh\n[ -n "$INSIDE" ] || INSIDE=1 exec unshare --mount "$0" "$@"\nset -e\n'
                f"mount -t overlay -o ro,lowerdir={etc}:/etc overlay /etc\n"
                f'exec {SSHD} "$@"\n'
            )
            wrapper.chmod(0o755)
            monkeypatch.setattr(loopback_sshd, "SSHD", str(wrapper))
            sshd = stack.enter_context(loopback_sshd.running_sshd(folder, *settings))
            return Login(sshd, home, become=bool(sudo))

        yield start


def make_talkative(login, shell):
    login.write("greeting", GREETING)
    login.write(".ssh/rc", "printf 'from rc'; printf 'from rc' >&2\n")
    login.write(STARTUP_FILES[shell], f"sh ~/greeting\ncd /proc\numask 077\n{AT_LOGOUT[shell]}\n")


@pytest.mark.parametrize("shell", ["dash", *STARTUP_FILES])
def test_every_shell_passes_the_same_arguments(shell, tmp_path):
    line = command_line(["printf", "%s|", AWKWARD, ""])

    done = subprocess.run([shell, "-c", line], capture_output=True, text=True, check=True, env={"HOME": str(tmp_path)})

    assert done.stdout == f"{AWKWARD}||"


@pytest.mark.parametrize(
    ("shell", "sudo"), [("bash", ""), ("bash", "PASSWD"), ("zsh", "NOPASSWD"), ("tcsh", "PASSWD"), ("fish", "")]
)
async def test_commands_see_nothing_of_a_talkative_login(host, shell, sudo, tmp_path):
    (tmp_path / "banner").write_bytes(b"Authorized use only \xff\n" * 1000)
    login = host(shell, sudo=sudo, settings=[f"Banner={tmp_path}/banner"])
    make_talkative(login, shell)
    script = ["sh", "-c", 'id -un; pwd; umask; printf %s "$0"; cat; printf problem >&2; exit 3', AWKWARD]
    expected = f"{'root' if sudo else 'guest'}\n/\n0022\n{AWKWARD}"
    pieces = []

    async with login.connected() as transport:
        assert await transport.run(script, stdin=b"input") == (3, f"{expected}input", "problem")
        assert await transport.stream_in(script, iter([b"in", b"put"])) == (3, f"{expected}input", "problem")
        assert await transport.stream_out(script, pieces.append) == (3, "", "problem")
        assert b"".join(pieces).decode() == expected
        with pytest.raises(HostUnfitError, match=f"`uname -m` prints {os.uname().machine}\\b"):
            await provide_runtime(transport, lambda machine: None)


async def test_a_talkative_bastion_and_the_discovery_of_addresses(host):
    login = host()
    quiet = local_address_or_error(login)
    make_talkative(login, "bash")
    through = dataclasses.replace(login.spec.ssh, bastion=f"guest@127.0.0.1:{login.sshd.port}")

    transport = await connect(dataclasses.replace(login.spec, ssh=through), login.access())

    assert await transport.run(["echo", "hello"]) == (0, "hello\n", "")
    await transport.close()
    assert local_address_or_error(login) == quiet


def local_address_or_error(login):
    """A machine without a default route has no address to discover."""
    try:
        return local_address(login.spec, login.access())
    except InventoryError as error:
        return str(error)


async def test_a_background_job_of_the_login_neither_corrupts_nor_delays_a_command(host):
    login = host()
    login.write(".bashrc", "(trap '' PIPE; while printf 'new mail'; do sleep 0.001; done) &\n")
    numbers, pieces = "".join(f"{number}\n" for number in range(1, 300_001)), []

    async with login.connected() as transport:
        assert (await transport.run(["seq", "300000"])).stdout == numbers
        assert (await transport.stream_out(["seq", "300000"], pieces.append)).exit_code == 0
        assert await transport.stream_in(["sh", "-c", "echo a; sleep 0.1; echo b"], iter(())) == (0, "a\nb\n", "")

    assert b"".join(pieces).decode() == numbers


async def test_a_forced_command_that_records_the_session_works(host):
    login = host(settings=['ForceCommand=echo "running $SSH_ORIGINAL_COMMAND"; sh -c "$SSH_ORIGINAL_COMMAND"; echo ok'])

    async with login.connected() as transport:
        assert await transport.stream_in(["sh", "-c", "cat; exit 5"], iter([b"data"])) == (5, "data", "")


@pytest.mark.parametrize("shell", ["bash", "tcsh"])
async def test_a_key_with_a_forced_command_gets_only_its_output(host, shell):
    login = host(shell)
    authorized = login.sshd.folder / "authorized"
    option = forced_command_option(["sh", "-c", "cat; printf problem >&2; exit 3"])
    authorized.write_text(f"restrict,{option} {authorized.read_text()}")
    known = f"-oUserKnownHostsFile={login.access().known_hosts}"
    as_earlier = ["ssh", "-Fnone", known, "-i", login.spec.ssh.key, f"-p{login.sshd.port}", "guest@127.0.0.1", "false"]
    assert subprocess.run(as_earlier, input=b"data", capture_output=True, check=False).stdout == b"data"  # noqa: ASYNC221
    make_talkative(login, shell)

    assert await run_forced_command(login.spec, login.access(), b"data\n") == (3, "data\n", "problem")


async def test_a_wrong_sudo_password_is_reported_without_the_greeting(host):
    login = host(sudo="PASSWD")
    make_talkative(login, "bash")

    with pytest.raises(AuthenticationFailedError, match="sudo asks for a password") as caught:
        await connect(login.spec, login.access(""))

    assert caught.value.why.endswith("without one: sudo: a password is required")


@pytest.mark.parametrize(
    ("options", "startup", "printed"),
    [
        ({"settings": ["ForceCommand=echo Log in as admin.; exit 142"]}, "", 'code 142 and printed "Log in as admin."'),
        ({"changed": "0", "settings": ["UsePAM=yes"]}, "", "Your password has expired"),
        ({"shell": "/usr/sbin/nologin"}, "", "This account is currently not available"),
        ({"sudo": "PASSWD"}, r"printf '\033[1mTo zsh\377\n'; exec zsh", 'code 0 and printed "To zsh\ufffd"'),
    ],
)
async def test_a_login_that_runs_no_commands_is_reported_with_its_text(host, options, startup, printed):
    login = host(**options)
    login.write(".bashrc", startup)

    with pytest.raises(AuthenticationFailedError, match="loop: the login of user guest does not run comm") as caught:
        await connect(login.spec, login.access())

    assert printed in caught.value.why


async def test_a_login_that_asks_a_question_is_reported_and_gets_no_input(host, monkeypatch):
    login, skip_to_start = host(sudo="PASSWD"), session.Session._skip_to_start

    def time_out_after_the_question(self, marks):
        assert self.channel.gettimeout() == session.START_TIMEOUT
        eventually(self.channel.recv_stderr_ready, "the login asks its question")
        self.channel.settimeout(0.1)
        skip_to_start(self, marks)

    async with login.connected() as transport:
        login.write(".bashrc", "printf 'Accept the terms?' >&2; read -r answer; echo \"$answer\" > ~/answer")
        monkeypatch.setattr(session.Session, "_skip_to_start", time_out_after_the_question)

        with pytest.raises(AuthenticationFailedError, match='stalled for 90 s and printed "Accept the terms'):
            await transport.stream_in(["cat"], iter([b"secret\n"]))

    assert not (login.home / "answer").exists() or not (login.home / "answer").read_text().strip()


async def test_a_host_that_accepts_no_logins_yet_can_be_waited_for(host):
    login = host(settings=["ForceCommand=echo System is booting up. >&2; exit 254"])

    with pytest.raises(NoLoginError, match="System is booting up"):
        await connect(login.spec, login.access())


async def test_a_rejected_login_shows_the_banner(host, tmp_path):
    (tmp_path / "banner").write_text("Use the new bastion.\n")
    login = host(expires="1", settings=[f"Banner={tmp_path}/banner"])

    with pytest.raises(AuthenticationFailedError, match=r'rejected the login.*printed "Use the new bastion\."'):
        await connect(login.spec, login.access())


@pytest.mark.timeout(300)
@pytest.mark.parametrize(("shell", "sudo"), [("bash", "PASSWD"), pytest.param("tcsh", "NOPASSWD", marks=long_run)])
async def test_ansible_runs_modules_and_copies_files_through_a_talkative_login(host, shell, sudo, tmp_path):
    login = host(shell, sudo=sudo)
    make_talkative(login, shell)
    (tmp_path / "sent").write_bytes(bytes(range(256)))
    (tmp_path / "play.yml").write_text(f"""
- hosts: all
  gather_facts: false
  tasks:
    - hanse_files: {{state: absent, roles: [{{role: none}}]}}
      check_mode: true
    - copy: {{src: {tmp_path}/sent, dest: {login.home}/copy, mode: "0644"}}
    - fetch: {{src: {login.home}/copy, dest: {tmp_path}/fetched, flat: true}}
      become: false
      vars: {{ansible_become: false}}
""")
    variables = connection_variables(login.spec, str(login.access().known_hosts), {})

    async with start_ansible(str(tmp_path / "play.yml"), limit=["loop"], become_password=PASSWORD) as ansible:
        results = await ansible.run({"all": {"hosts": {"loop": variables}}})

    assert results["loop"].failed == ""
    assert (tmp_path / "fetched").read_bytes() == bytes(range(256))
