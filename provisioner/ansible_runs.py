"""
Run an Ansible playbook and collect its changes on each host. This is the only module that starts Ansible.

ansible-runner writes its inputs to disk, so the run's directory is private, on a tmpfs if possible, and deleted
afterwards. Secrets are not passed to it; playbooks read them from files.
"""

import asyncio
import contextlib
import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from cluster.process.file_trees import remove_tree
from inventory.ansible_export import as_literal
from provisioner.bundle.templates import Templates, project_files
from provisioner.errors import HostUnfitError, HostUnreachableError, ProvisionError
from provisioner.execution.fan_out import raise_together
from provisioner.phase_status import current_phase
from provisioner.transports.base import COMMAND_TIMEOUT

OnLine = Callable[[str, str], None]
"""Called with a host name and a message."""

_PROGRAM = Path(__file__).with_name("start_ansible.py")
_UTF8_LOCALE = "en_US.UTF-8" if sys.platform == "darwin" else "C.UTF-8"  # macOS before 15 has no C.UTF-8
_PREFIX = "hanse-ansible-"
_PLAIN = re.compile(r"[\w./-]+", re.ASCII)
_DISCONNECT_TIMEOUT = 10.0  # seconds
_SHORT = 41
"""The longest path of the parent directory. A control socket adds 62 characters, and macOS allows 103 in all."""


@dataclass(slots=True)
class HostResult:
    """The result of a playbook on one host. In check mode, the changes that it would make."""

    changed: list[str] = field(default_factory=list)
    """The paths that were created, changed or removed. Secret files appear only as a placeholder."""
    failed: str = ""
    """Ansible's message for the first failure, or empty."""
    unreachable: bool = False
    diff: list[Mapping[str, str]] = field(default_factory=list)
    """The before, after, before_header and after_header of each changed file that is not secret."""
    visited: bool = False
    """The host appears in the play recap."""


class Ansible:
    """
    One run of a playbook, created by `start_ansible`. Ansible starts immediately and waits for its inventory, which
    hides its startup time.
    """

    def __init__(
        self, playbook: str, *, check: bool, become_password: str, ssh_password: str = "", limit: Sequence[str] = ()
    ) -> None:
        self._playbook = playbook
        self._is_hook = bool(limit)
        self.patterns_without_hosts: list[str] = []
        """The `hosts` of each play that was skipped because it matched none."""
        self._results: dict[str, HostResult] = {}
        self._on_line: OnLine = lambda host, line: None
        self._stopped = threading.Event()
        base = _scratch()
        _remove_remains(base)
        self.folder = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=base))
        self._inventory = self.folder / "hosts.json"
        self._playbooks = self.folder / "playbooks"
        self._add_files(project_files())
        options = ["-i", str(self._inventory), "--diff", *(["--check"] if check else [])]
        if limit:
            options.append(f"--limit={','.join((*limit, 'localhost'))}")
        options.append(str(self._playbooks / playbook))
        self._ended = asyncio.ensure_future(asyncio.to_thread(self._run, options, become_password, ssh_password))

    def plain_name(self, path: Path) -> str:
        """
        Return a symlink to `path` whose name has no special characters. It is valid during the run.

        OpenSSH, Ansible's templates and the shell each interpret spaces, quotes, `%`, `$` and braces differently, and
        some of these cannot be escaped.
        """
        name = self.folder / "named" / hashlib.sha256(os.fsencode(path)).hexdigest()[:16]
        with contextlib.suppress(FileNotFoundError):  # Ansible has already exited; `run` reports the error
            name.parent.mkdir(mode=0o700, exist_ok=True)
            for more in ("", ".pub", "-cert.pub"):  # OpenSSH looks for these two next to a private key
                with contextlib.suppress(FileExistsError):
                    Path(f"{name}{more}").symlink_to(f"{path.absolute()}{more}")
        return str(name)

    async def run(
        self, inventory: Mapping[str, Any], on_line: OnLine | None = None, templates: Templates | None = None
    ) -> dict[str, HostResult]:
        """
        Run the playbook on an inventory in Ansible's JSON format, and return the result for each host in `all.hosts`.

        `on_line` is called when a task changes a host. `templates` provides site.yml. Raises ProvisionError if
        Ansible itself failed or skipped a host; use `raise_failed` for failed tasks.
        """
        self._on_line = on_line or self._on_line
        phase, hosts = current_phase(), list(inventory["all"]["hosts"])
        self._results |= {name: HostResult() for name in hosts}
        partial = self.folder / "hosts.new"
        with contextlib.suppress(FileNotFoundError):  # Ansible has already exited; the error is raised below
            partial.write_text(json.dumps(as_literal(inventory)))
            self._add_files(templates.files if templates else {})
            partial.rename(self._inventory)
        if self._is_hook:
            self._results.setdefault("localhost", HostResult())
        phase.expect(hosts)
        try:
            await asyncio.wait([self._ended], timeout=COMMAND_TIMEOUT)
            if not self._ended.done():
                raise ProvisionError(
                    f"the playbook {self._playbook} did not finish",
                    why=f"it was stopped after {COMMAND_TIMEOUT:g} s",
                    next_step="Check the hosts for processes and file systems that hang, then run again.",
                )
            status, output = self._ended.result()
        finally:
            for name in hosts:
                phase.finish(name, self._results[name].failed if self._ended.done() else "not finished")
        if self._is_hook:  # its plays may select any subset of the hosts
            for result in self._results.values():
                result.visited = True
                result.failed = result.failed if status != "successful" else ""  # ignored or rescued
        _require_all(self._playbook, self._results, status, output)
        return self._results

    async def end(self) -> None:
        """Stop Ansible and wait until it has been cleaned up."""
        self._stopped.set()
        await asyncio.wait([self._ended])
        if not self._ended.cancelled():
            self._ended.exception()  # mark as retrieved; `run` raises it

    def _add_files(self, files: Mapping[str, str]) -> None:
        for name, content in files.items():
            (self._playbooks / name).parent.mkdir(parents=True, exist_ok=True)
            (self._playbooks / name).write_text(content, "utf-8")

    def _run(self, options: Sequence[str], become_password: str, ssh_password: str) -> tuple[str, str]:
        try:
            with (
                _password_pipe(self.folder, become_password) as become,
                _password_pipe(self.folder, ssh_password, "connection") as connection,
            ):
                return self._run_program([*become, *connection, *options])
        finally:
            _end_connections(self.folder)
            remove_tree(self.folder)

    def _run_program(self, options: Sequence[str]) -> tuple[str, str]:
        """Block until Ansible exits. Return its status and the end of its output."""
        import ansible_runner  # imported late because it takes 0.3 s

        if self._stopped.is_set():
            return "canceled", ""
        # The interval at which ansible-runner checks for cancellation. Without this file, it ignores the argument.
        (self.folder / "env").mkdir()
        (self.folder / "env" / "settings").write_text('{"pexpect_timeout": 0.2}')
        own_programs = str(Path(sys.executable).parent)
        operators = {name for name in os.environ if name.startswith("ANSIBLE_")}
        overrides = {
            **(_hook_settings() if self._is_hook else {}),
            "ANSIBLE_CONFIG": str(self._playbooks / "ansible.cfg"),
            "ANSIBLE_LOCAL_TEMP": f"{self.folder}/work",
            "ANSIBLE_HOME": f"{self.folder}/home",
            "ANSIBLE_SSH_CONTROL_PATH_DIR": f"{self.folder}/cp",
            "ANSIBLE_HOST_KEY_CHECKING": "True",  # ansible-runner's default is False
            "OBJC_DISABLE_INITIALIZE_FORK_SAFETY": "YES",  # otherwise macOS may abort Ansible's forked workers
            "PATH": f"{own_programs}:{os.environ.get('PATH', '/usr/bin:/bin')}",
        }
        run = ansible_runner.interface.init_runner(
            private_data_dir=str(self.folder),
            binary=sys.executable,
            # Pass the inventory on the command line. ansible-runner treats the path of a missing file as the
            # inventory's content, and Ansible would succeed without hosts.
            cmdline=shlex.join(["-P", str(_PROGRAM), *options]),
            project_dir=str(self._playbooks),
            envvars={**dict.fromkeys(operators, ""), **overrides},
            suppress_env_files=True,
            quiet=True,
            event_handler=self._on_event,
            cancel_callback=self._stopped.is_set,
        )
        unset = {name for name in operators if not run.config.env.get(name)}  # ansible-runner has set the rest
        run.config.env = environment(run.config.env, overrides, unset)
        run.run()
        with run.stdout as output:
            return str(run.status), output.read()[-2000:]

    def _on_event(self, event: dict[str, Any]) -> bool:
        if event.get("event") == "playbook_on_no_hosts_matched":
            self.patterns_without_hosts.append(str(event["event_data"].get("play_pattern", "")))
        _collect(event, self._results, self._on_line)
        return False  # keep nothing on disk


@contextlib.asynccontextmanager
async def start_ansible(
    playbook: str, *, check: bool = False, become_password: str = "", ssh_password: str = "", limit: Sequence[str] = ()
) -> AsyncIterator[Ansible]:
    """
    Start Ansible for the duration of the block. `playbook` is a file name in `playbooks/`.

    With `check`, nothing is changed. `become_password` is the password for sudo on the hosts. With `limit`,
    `playbook` is the absolute path of an operator's playbook, which runs on those hosts only.
    """
    ansible = Ansible(playbook, check=check, become_password=become_password, ssh_password=ssh_password, limit=limit)
    try:
        yield ansible
    finally:
        await ansible.end()


@contextlib.contextmanager
def _password_pipe(folder: Path, password: str, kind: str = "become") -> Iterator[list[str]]:
    """
    Yield the options that pass the password to Ansible through a named pipe.

    The password is never in a file, argument or environment variable, even if this process is killed.
    """
    if not password:
        yield []
        return
    pipe = folder / kind
    os.mkfifo(pipe, 0o600)
    writer = threading.Thread(target=pipe.write_text, args=(f"{password}\n",), daemon=True)
    writer.start()
    try:
        yield [f"--{kind}-password-file={pipe}"]
    finally:
        unread = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)  # unblock the writer if Ansible did not read
        writer.join()
        os.close(unread)


def _hook_settings() -> dict[str, str]:
    """Restore the defaults that operators' playbooks rely on: facts, and their installed roles and collections."""
    settings = {"ANSIBLE_GATHERING": "implicit"}
    for variable, name in (("ANSIBLE_ROLES_PATH", "roles"), ("ANSIBLE_COLLECTIONS_PATH", "collections")):
        settings[variable] = os.environ.get(variable) or f"~/.ansible/{name}:/usr/share/ansible/{name}"
    return settings


def _scratch() -> str:
    """Return a directory with a short path without special characters. It appears in socket paths and ssh arguments."""
    for candidate in ("/dev/shm", tempfile.gettempdir(), "/tmp"):  # noqa: S108 - mkdtemp uses mode 0700
        folder = os.path.realpath(candidate)  # as Ansible does
        if len(folder) <= _SHORT and _PLAIN.fullmatch(folder) and os.access(folder, os.W_OK):
            return folder
    return tempfile.gettempdir()


def environment(
    inherited: Mapping[str, str], overrides: Mapping[str, str], operators: Container[str]
) -> dict[str, str]:
    """
    Return Ansible's environment: `inherited` from ansible-runner, plus the `overrides`.

    The variables in `operators` are Ansible settings from the operator's shell, and are dropped.
    """
    kept = {
        name: value
        for name, value in inherited.items()
        # Values that are not valid UTF-8 were decoded to surrogates and cannot be passed on.
        if name not in operators and not any("\ud800" <= letter <= "\udfff" for letter in name + value)
    }
    # Ansible requires a UTF-8 locale, and the shell's locale may not be installed.
    return {**kept, **overrides, "LC_ALL": _UTF8_LOCALE, "PYTHONUTF8": "1", "PYTHONIOENCODING": "utf-8"}


def _remove_remains(base: str) -> None:
    """Delete the directories of killed runs."""
    for folder in Path(base).glob(f"{_PREFIX}*"):
        process = folder.name.removeprefix(_PREFIX).partition("-")[0]
        if process.isdigit() and not psutil.pid_exists(int(process)):
            _end_connections(folder)
            shutil.rmtree(folder, ignore_errors=True)  # another run may be deleting it too


def _end_connections(folder: Path) -> None:
    """Close Ansible's SSH control connections, which would otherwise stay open for a minute."""
    argv = ["ssh", "-O", "exit", "-o"]
    ending = [
        subprocess.Popen([*argv, f"ControlPath={path}", "host"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for path in (folder / "cp").glob("*")
    ]
    for process in ending:
        try:
            process.wait(_DISCONNECT_TIMEOUT)
        except subprocess.TimeoutExpired:  # the connection then ends when it has been idle for a minute
            process.kill()
            process.wait()


def _collect(event: Mapping[str, Any], results: Mapping[str, HostResult], on_line: OnLine) -> None:
    kind = event.get("event", "")
    data = event.get("event_data") or {}
    if kind == "playbook_on_stats":
        for host in results.keys() & (data.get("processed") or {}):
            results[host].visited = True
        return
    host = data.get("host", "")
    if host not in results or kind not in ("runner_on_ok", "runner_on_failed", "runner_on_unreachable"):
        return
    seen, result, task = results[host], data.get("res") or {}, str(data.get("task", ""))
    if kind == "runner_on_ok":
        if result.get("changed"):
            seen.changed.extend(result.get("paths") or [task])
            seen.diff.extend(d for d in result.get("diff") or [] if isinstance(d, Mapping))
            on_line(host, task)
        return
    if data.get("ignore_errors"):
        return
    seen.unreachable = kind == "runner_on_unreachable"
    seen.failed = seen.failed or f"{task}: {result.get('msg') or result.get('censored') or 'no message'}"


def _require_all(playbook: str, results: Mapping[str, HostResult], status: str, output: str) -> None:
    """Raise if a host was skipped. Ansible exits successfully when it cannot read the inventory."""
    left_out = sorted(host for host, result in results.items() if not result.visited)
    if left_out or (status != "successful" and not any(result.failed for result in results.values())):
        ended = f"its status is '{status}'" + (f" without {', '.join(left_out)}" if left_out else "")
        raise ProvisionError(
            f"Ansible could not run {playbook}",
            why=f"{ended}: {' / '.join(output.strip().splitlines()[-4:]) or 'no output'}",
            next_step="Run again. If it still fails, check the installation with `ansible-playbook --version`.",
        )


def raise_failed(results: Mapping[str, HostResult]) -> None:
    """Raise HostUnfitError or HostUnreachableError for one failed host, and SeveralHostsError for more."""
    failures = [
        (HostUnreachableError if result.unreachable else HostUnfitError)(
            "Ansible failed",
            why=result.failed,
            host=host,
            next_step="Fix the cause, then run the same command again. Hosts that succeeded are skipped.",
        )
        for host, result in sorted(results.items())
        if result.failed
    ]
    if failures:
        raise_together(failures, len(results))
