"""
The one place that starts Ansible: a playbook in, what it changed on each host out.

The run's folder lies in memory where there is a tmpfs, is readable by us alone and is removed afterwards, because
ansible-runner writes down what it is given. Secrets are not given to it at all: playbooks read them from files.

Called by   provisioner.phases.
Not here    which playbook and when (phases); what a playbook does (playbooks/).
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

import playbooks
from provisioner.errors import HostUnfitError, HostUnreachableError, ProvisionError
from provisioner.execution.fan_out import raise_together
from provisioner.remove_tree import remove_tree

PLAYBOOKS = Path(playbooks.__path__[0])

OnLine = Callable[[str, str], None]
"""Hears a host's name and a sentence."""

_PROGRAM = Path(__file__).with_name("start_ansible.py")
_UTF8_LOCALE = "en_US.UTF-8" if sys.platform == "darwin" else "C.UTF-8"  # macOS before 15 has no C.UTF-8
_PREFIX = "hanse-ansible-"
_PLAIN = re.compile(r"[\w./-]+", re.ASCII)
_SHORT = 50
"""Characters: a socket below it has 108 at most."""


@dataclass(slots=True)
class HostResult:
    """What a playbook did on one host; in check mode, what it would do."""

    changed: list[str] = field(default_factory=list)
    """Paths made, changed or removed; of secrets only that there are some."""
    failed: str = ""
    """Ansible's words for the first failure; empty when there is none."""
    unreachable: bool = False
    diff: list[Mapping[str, str]] = field(default_factory=list)
    """before, after, before_header, after_header for each changed file that is no secret."""
    visited: bool = False
    """It stands in the final count of the play."""


class Ansible:
    """
    One run of a playbook, made by `start_ansible`. It starts at once and waits for its hosts: until they answer, its
    own start is over.
    """

    def __init__(self, playbook: str, *, check: bool, become_password: str) -> None:
        self._playbook = playbook
        self._results: dict[str, HostResult] = {}
        self._on_line: OnLine = lambda host, line: None
        self._stopped = threading.Event()
        base = _scratch()
        _remove_remains(base)
        self.folder = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=base))
        self._inventory = self.folder / "hosts.json"
        self._playbooks = _plain_playbooks(self.folder)
        options = ["-i", str(self._inventory), "--diff", *(["--check"] if check else [])]
        options.append(str(self._playbooks / playbook))
        self._ended = asyncio.ensure_future(asyncio.to_thread(self._run, options, become_password))

    def plain_name(self, path: Path) -> str:
        """
        A name for a file or folder, while this runs, that says the same to OpenSSH, to Ansible's templates and to a
        shell: each reads blanks, quotes, `%`, `$` or braces in its own way, and for some of them knows no escape.
        """
        name = self.folder / "named" / hashlib.sha256(os.fsencode(path)).hexdigest()[:16]
        with contextlib.suppress(FileNotFoundError):  # the run has ended already, and `run` tells how
            name.parent.mkdir(mode=0o700, exist_ok=True)
            for more in ("", ".pub", "-cert.pub"):  # OpenSSH looks for these two beside a private key
                with contextlib.suppress(FileExistsError):
                    Path(f"{name}{more}").symlink_to(f"{path.absolute()}{more}")
        return str(name)

    async def run(self, inventory: Mapping[str, Any], on_line: OnLine | None = None) -> dict[str, HostResult]:
        """
        Go on, once, with the hosts of an inventory in Ansible's JSON form.

        Args:
            inventory: hosts carry their connection and `hanse_*` variables.
            on_line: called with (host, sentence) as tasks end.

        Returns: host name -> result, for every host of the inventory; see `raise_failed`.
        Raises: ProvisionError when Ansible itself could not run, or passed a host over.
        """
        self._on_line = on_line or self._on_line
        self._results |= {name: HostResult() for name in _host_names(inventory)}
        whole = self.folder / "hosts.new"
        with contextlib.suppress(FileNotFoundError):  # it has ended already; how is told below
            whole.write_text(json.dumps(inventory))
            whole.rename(self._inventory)
        status, output = await asyncio.shield(self._ended)
        _require_all(self._playbook, self._results, status, output)
        return self._results

    async def end(self) -> None:
        """Returns when nothing of it is left, whatever it was at."""
        self._stopped.set()
        await asyncio.wait([self._ended])
        if not self._ended.cancelled():
            self._ended.exception()  # looked at; `run` raises it where somebody waits for the result

    def _run(self, options: Sequence[str], become_password: str) -> tuple[str, str]:
        try:
            with _handed_over(self.folder, become_password) as password:
                return _run(self.folder, self._playbooks, [*password, *options], self._on_event, self._stopped.is_set)
        finally:
            _end_connections(self.folder)
            remove_tree(self.folder)

    def _on_event(self, event: dict[str, Any]) -> bool:
        _collect(event, self._results, self._on_line)
        return False  # keep nothing on disk


@contextlib.asynccontextmanager
async def start_ansible(playbook: str, *, check: bool = False, become_password: str = "") -> AsyncIterator[Ansible]:
    """
    Ansible for the length of the block; being cancelled ends it.

    Args:
        playbook: file name in `playbooks/`, e.g. `site.yml`.
        check: change nothing, report what would change.
        become_password: sudo's on the hosts, if it wants one.
    """
    ansible = Ansible(playbook, check=check, become_password=become_password)
    try:
        yield ansible
    finally:
        await ansible.end()


@contextlib.contextmanager
def _handed_over(folder: Path, password: str) -> Iterator[list[str]]:
    """
    Yields the options with which Ansible gets the password: through a pipe that has a name, read once. It is in no
    file, argument or environment, and nothing of it is left when this process is killed.
    """
    if not password:
        yield []
        return
    pipe = folder / "become"
    os.mkfifo(pipe, 0o600)
    writer = threading.Thread(target=pipe.write_text, args=(f"{password}\n",), daemon=True)
    writer.start()
    try:
        yield [f"--become-password-file={pipe}"]
    finally:
        unread = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)  # lets the writer go where nobody has read
        writer.join()
        os.close(unread)


def _plain_playbooks(folder: Path) -> Path:
    """Where they are; a copy where that has letters in its name that Ansible reads as variables, again and again."""
    if _PLAIN.fullmatch(str(PLAYBOOKS)):
        return PLAYBOOKS
    return Path(shutil.copytree(PLAYBOOKS, folder / "playbooks"))


def _scratch() -> str:
    """A folder of few letters without any that means something: sockets and ssh's arguments have it in their names."""
    for folder in ("/dev/shm", tempfile.gettempdir(), "/tmp"):  # noqa: S108 - mkdtemp makes 0700; the first is memory
        if len(folder) <= _SHORT and _PLAIN.fullmatch(folder) and os.access(folder, os.W_OK):
            return folder
    return tempfile.gettempdir()


def environment(inherited: Mapping[str, str], ours: Mapping[str, str], operators: Container[str]) -> dict[str, str]:
    """
    What Ansible is started with. Pure.

    Args:
        inherited: the environment as ansible-runner made it.
        ours: what we have given it.
        operators: names of Ansible's settings that the operator's shell has, which are for other playbooks.
    """
    kept = {
        name: value
        for name, value in inherited.items()
        # Words of another encoding than UTF-8 came as surrogates, and cannot be handed on.
        if name not in operators and not any("\ud800" <= letter <= "\udfff" for letter in name + value)
    }
    # Ansible refuses to start without UTF-8, and some shells have a locale that this machine has not.
    return {**kept, **ours, "LC_ALL": _UTF8_LOCALE, "PYTHONUTF8": "1", "PYTHONIOENCODING": "utf-8"}


def _remove_remains(base: str) -> None:
    """What killed runs left."""
    for folder in Path(base).glob(f"{_PREFIX}*"):
        process = folder.name.removeprefix(_PREFIX).partition("-")[0]
        if process.isdigit() and not psutil.pid_exists(int(process)):
            _end_connections(folder)
            shutil.rmtree(folder, ignore_errors=True)  # another run may be at it


def _end_connections(folder: Path) -> None:
    """Ansible's ssh stays connected for a minute; nobody comes back to these sockets."""
    argv = ["ssh", "-O", "exit", "-o"]
    ending = [
        subprocess.Popen([*argv, f"ControlPath={path}", "host"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for path in (folder / "cp").glob("*")
    ]
    for process in ending:
        process.wait()


def _run(
    folder: Path,
    source: Path,
    options: Sequence[str],
    on_event: Callable[[dict[str, Any]], bool],
    stopped: Callable[[], bool],
) -> tuple[str, str]:
    """Blocks. `source` has the playbooks. Returns how it ended, and its last words."""
    import ansible_runner  # a third of a second that only those pay who need it

    if stopped():
        return "canceled", ""
    # Seconds until it sees that it was stopped. As an argument it forgets them when there is no such file.
    (folder / "env").mkdir()
    (folder / "env" / "settings").write_text('{"pexpect_timeout": 0.2}')
    own_programs = str(Path(sys.executable).parent)
    operators = {name for name in os.environ if name.startswith("ANSIBLE_")}
    ours = {
        "ANSIBLE_CONFIG": str(source / "ansible.cfg"),
        "ANSIBLE_LOCAL_TEMP": f"{folder}/work",
        "ANSIBLE_HOME": f"{folder}/home",
        "ANSIBLE_SSH_CONTROL_PATH_DIR": f"{folder}/cp",
        "ANSIBLE_HOST_KEY_CHECKING": "True",  # ansible-runner says False where nothing is said
        "PATH": f"{own_programs}:{os.environ.get('PATH', '/usr/bin:/bin')}",
    }
    run = ansible_runner.interface.init_runner(
        private_data_dir=str(folder),
        binary=sys.executable,
        # The inventory too: as `inventory`, ansible-runner takes the path of a file that is not there yet for the
        # inventory's text, and Ansible is content with no hosts.
        cmdline=shlex.join(["-P", str(_PROGRAM), *options]),
        project_dir=str(source),
        envvars={**dict.fromkeys(operators, ""), **ours},
        suppress_env_files=True,
        quiet=True,
        event_handler=on_event,
        cancel_callback=stopped,
    )
    unset = {name for name in operators if not run.config.env.get(name)}  # the others have its own words now
    run.config.env = environment(run.config.env, ours, unset)
    run.run()
    with run.stdout as said:
        return str(run.status), said.read()[-2000:]


def _host_names(inventory: Mapping[str, Any]) -> set[str]:
    """Every host that an inventory in Ansible's YAML/JSON shape names, in `hosts` at any depth."""
    names: set[str] = set()
    for group in inventory.values():
        if isinstance(group, Mapping):
            names |= set(group.get("hosts") or {})
            names |= _host_names(group.get("children") or {})
    return names


def _collect(event: Mapping[str, Any], results: Mapping[str, HostResult], on_line: OnLine) -> None:
    kind = event.get("event", "")
    data = event.get("event_data") or {}
    if kind == "playbook_on_stats":
        for host in data.get("processed") or {}:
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
    seen.unreachable = kind == "runner_on_unreachable"
    seen.failed = seen.failed or f"{task}: {result.get('msg') or result.get('censored') or 'no message'}"


def _require_all(playbook: str, results: Mapping[str, HostResult], status: str, output: str) -> None:
    """Ansible ends well without an inventory that it can read, having done nothing."""
    left_out = sorted(host for host, result in results.items() if not result.visited)
    if left_out or (status != "successful" and not any(result.failed for result in results.values())):
        ended = f"it ended as '{status}'" + (f" without {', '.join(left_out)}" if left_out else "")
        raise ProvisionError(
            f"Ansible could not run {playbook}",
            why=f"{ended}: {' / '.join(output.strip().splitlines()[-4:]) or 'no output'}",
            next_step="Run again; if it stays, run `ansible-playbook --version` to see whether Ansible is whole.",
        )


def raise_failed(results: Mapping[str, HostResult]) -> None:
    """Raises HostUnfitError or HostUnreachableError for the host that failed, SeveralHostsError for many."""
    failures = [
        (HostUnreachableError if result.unreachable else HostUnfitError)(
            "Ansible failed",
            why=result.failed,
            host=host,
            next_step="Correct the cause, then run the same command again; finished hosts are not touched.",
        )
        for host, result in sorted(results.items())
        if result.failed
    ]
    if failures:
        raise_together(failures, len(results))
