"""Real Ansible runs that start before their hosts are known, and then either receive them or exit cleanly."""

import asyncio
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from provisioner import ansible_runs
from provisioner.ansible_runs import Ansible, HostResult, start_ansible
from provisioner.bundle import templates
from provisioner.errors import ProvisionError
from provisioner.polling import still_pending

HERE: dict[str, Any] = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable}
PROCESS_TIMEOUT = 25.0

# A script that starts Ansible, prints its directory, and sleeps forever.
OPERATOR = """
import asyncio
from provisioner.ansible_runs import start_ansible

async def main():
    async with start_ansible("reset.yml", become_password="open sesame") as ansible:
        print(ansible.folder, flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


def processes(folder: Path) -> dict[int, str]:
    """Return the arguments and environment, by PID, of the processes that mention the directory."""
    by_pid = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            reported = ((process / "cmdline").read_bytes() + (process / "environ").read_bytes()).decode(
                errors="replace"
            )
        except OSError:  # the process exited
            continue
        if str(folder) in reported:
            by_pid[int(process.name)] = reported
    return by_pid


async def wait_started(folder: Path, program: str = "") -> None:
    async def hindrance() -> str:
        running = processes(folder)
        return "" if any(program in reported for reported in running.values()) else f"only {running}"

    assert not await still_pending(hindrance, PROCESS_TIMEOUT, again=0.05)


async def wait_ended(folder: Path) -> None:
    async def left() -> str:
        return str(processes(folder) or "")

    assert not await still_pending(left, PROCESS_TIMEOUT)


async def run_late(ansible: Ansible, *hosts: str) -> dict[str, HostResult]:
    await wait_started(ansible.folder)
    return await ansible.run({"all": {"hosts": dict.fromkeys(hosts, HERE)}})


async def test_playbook_runs_on_hosts_provided_after_start() -> None:
    async with start_ansible("reset.yml", check=True) as ansible:
        assert await run_late(ansible, "here", "there") == {
            "here": HostResult(visited=True),
            "there": HostResult(visited=True),
        }

    assert not ansible.folder.exists()


async def test_password_reaches_ansible_without_arguments_environment_or_files() -> None:
    async with start_ansible("reset.yml", check=True, become_password="open sesame") as ansible:
        await wait_started(ansible.folder)
        files = [path for path in ansible.folder.rglob("*") if path.is_file()]
        assert "open sesame" not in "".join([*processes(ansible.folder).values(), *map(Path.read_text, files)])
        assert await run_late(ansible, "here") == {"here": HostResult(visited=True)}


async def test_unreadable_inventory_is_an_error() -> None:
    async with start_ansible("reset.yml", check=True) as ansible:
        with pytest.raises(ProvisionError, match=r"could not run reset.yml.* without here"):
            await ansible.run({"all": {"hosts": {"here": HERE}, "children": {"x": {"hosts": ["there"]}}}})


async def test_unused_ansible_process_leaves_nothing_behind() -> None:
    async with start_ansible("site.yml", become_password="open sesame") as ansible:
        await wait_started(ansible.folder)

    assert not ansible.folder.exists()
    assert not processes(ansible.folder)


async def test_cancellation_stops_commands_on_hosts(tmp_path: Path) -> None:
    slow = tmp_path / "python"
    slow.write_text("#!/bin/sh\nexec sleep 300\n")
    slow.chmod(0o755)
    async with start_ansible("reset.yml") as ansible:
        host = {**HERE, "ansible_python_interpreter": str(slow)}
        run = asyncio.create_task(ansible.run({"all": {"hosts": {"here": host}}}))
        await wait_started(ansible.folder, "sleep\x00300")

    await wait_ended(ansible.folder)
    with pytest.raises(ProvisionError, match="its status is 'canceled' without here"):
        await run


@pytest.mark.parametrize("inventory", [None, '{"all": {}}'], ids=["waits for hosts", "reads the password"])
async def test_ansible_exits_when_its_parent_is_killed(inventory: str | None) -> None:
    operator = await asyncio.create_subprocess_exec(sys.executable, "-c", OPERATOR, stdout=subprocess.PIPE)
    assert operator.stdout is not None
    folder = Path((await operator.stdout.readline()).decode().strip())
    await wait_started(folder)
    operator.kill()
    await operator.wait()
    if inventory:
        (folder / "hosts.json").write_text(inventory)

    await wait_ended(folder)
    async with start_ansible("site.yml") as following:
        assert folder not in following.folder.parent.iterdir(), "the next run cleans up"


ODD = """it's a "home" of 100% ${HOME} $(id), {{ 7*7 }}: Grüße\n,;#\\ """
"""Each of these characters is special to OpenSSH, a template, a shell or a path list."""


@pytest.mark.parametrize(
    "shell",
    [
        {
            "LC_ALL": "C",
            "TITLE": "Gr\udcfc\udcdfe",
            "PYTHONIOENCODING": "latin-1",
            "ANSIBLE_STDOUT_CALLBACK": "no.such",
        },
        {"LC_ALL": "xx_XX.UTF-8", "ANSIBLE_INVENTORY_ENABLED": "ini", "ANSIBLE_CALLBACK_PLUGINS": "/none"},
    ],
    ids=["no UTF-8", "no such locale"],
)
async def test_ansible_runs_with_any_user_shell(shell: dict[str, str], monkeypatch: Any) -> None:
    for name, value in shell.items():
        monkeypatch.setenv(name, value)

    async with start_ansible("reset.yml", check=True) as ansible:
        assert await run_late(ansible, "here") == {"here": HostResult(visited=True)}


async def test_files_get_safe_paths_while_ansible_runs(tmp_path: Path) -> None:
    async with start_ansible("reset.yml", check=True) as ansible:
        names = [ansible.plain_name(tmp_path / ODD / "id_ed25519") for _ in "12"]
        certificate = Path(f"{names[0]}-cert.pub").readlink()  # noqa: ASYNC240

    assert names[0] == names[1]
    assert re.fullmatch(r"[\w./-]+", names[0], re.ASCII)
    assert certificate == tmp_path / ODD / "id_ed25519-cert.pub"


async def test_hanse_can_be_installed_under_any_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    odd = tmp_path / "my check'out of 100% ${HOME} {{ 7 }} Grüße"
    shutil.copytree(templates.PLAYBOOKS, odd)
    monkeypatch.setattr(templates, "PLAYBOOKS", odd)
    monkeypatch.setattr(ansible_runs, "project_files", templates.project_files.__wrapped__)

    async with start_ansible("reset.yml", check=True) as ansible:
        assert await run_late(ansible, "here") == {"here": HostResult(visited=True)}


@pytest.mark.parametrize(
    ("script", "failed"),
    [
        (f'printf "Welcome"; exec {sys.executable} "$@"', ""),
        ("cat >/dev/null; echo broken >&2; exit 3", "Python exited with code 3 on the host: broken"),
    ],
    ids=["a login script prints", "Python fails"],
)
async def test_result_is_read_from_the_output_of_the_host(tmp_path: Path, script: str, failed: str) -> None:
    python = tmp_path / "python"
    python.write_text(f"#!/bin/sh\n{script}\n")
    python.chmod(0o755)
    async with start_ansible("reset.yml", check=True) as ansible:
        results = await ansible.run({"all": {"hosts": {"here": {**HERE, "ansible_python_interpreter": str(python)}}}})

    assert results["here"].failed.endswith(failed)
    assert bool(results["here"].failed) == bool(failed)
