"""SSH connections that are dropped, stall or are refused while commands run."""

import asyncio
import pathlib
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator

import psutil
import pytest
import pytest_asyncio

from provisioner.errors import ConnectionLostError, HostUnreachableError
from provisioner.state import LockedError
from provisioner.transports import host_agent, ssh
from provisioner.transports.reconnecting import ReconnectingTransport
from provisioner.transports.ssh import SshTransport, connect
from tests.integration.loopback_sshd import SSHD, Sshd, running_sshd
from tests.waiting import TIMEOUT, until, until_equal

pytestmark = pytest.mark.skipif(not SSHD, reason="sshd is not installed (apt-get install openssh-server)")


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd"), "MaxSessions=1") as server:
        yield server


async def reach(sshd: Sshd, *, reconnect_timeout: float = 20.0) -> ReconnectingTransport:
    access = sshd.access(sshd.host_key)

    async def dial() -> SshTransport:
        return await connect(sshd.spec(), access)

    return ReconnectingTransport(await dial(), dial, lambda text: None, timeout=reconnect_timeout)


@pytest_asyncio.fixture
async def host(sshd: Sshd) -> AsyncIterator[ReconnectingTransport]:
    transport = await reach(sshd)
    yield transport
    await transport.close()


async def when_there(path: pathlib.Path) -> None:
    async with asyncio.timeout(TIMEOUT):
        while not path.exists():  # noqa: ASYNC110, ASYNC240 - another process makes it
            await asyncio.sleep(0.02)


def slow(folder: pathlib.Path) -> list[str]:
    """Return a command that signals its start, waits for a file, and appends a line per run."""
    script = f"echo x >> {folder}/runs; touch {folder}/begun; until [ -e {folder}/go ]; do sleep 0.05; done; echo well"
    return ["sh", "-c", script]


async def test_command_is_rerun_after_a_dropped_connection(
    sshd: Sshd, host: ReconnectingTransport, tmp_path: pathlib.Path
) -> None:
    running = asyncio.create_task(host.run(slow(tmp_path)))
    await when_there(tmp_path / "begun")

    for session in sshd.sessions():
        session.kill()
    (tmp_path / "go").touch()

    assert (await running).stdout == "well\n"
    assert (tmp_path / "runs").read_text() == "x\nx\n"


async def test_run_once_command_is_not_rerun_after_a_dropped_connection(
    sshd: Sshd, host: ReconnectingTransport, tmp_path: pathlib.Path
) -> None:
    running = asyncio.create_task(host.run(slow(tmp_path), once=True))
    await when_there(tmp_path / "begun")

    for session in sshd.sessions():
        session.kill()

    with pytest.raises(ConnectionLostError, match="during `sh -c"):
        await running
    assert (await host.run(["cat", f"{tmp_path}/runs"])).stdout == "x\n"


async def test_interrupted_stream_is_not_reported_as_a_failed_command(
    sshd: Sshd, host: ReconnectingTransport, tmp_path: pathlib.Path
) -> None:
    had: list[bytes] = []
    running = asyncio.create_task(host.stream_out(slow(tmp_path), had.append))
    await when_there(tmp_path / "begun")

    for session in sshd.sessions():
        session.kill()

    with pytest.raises(ConnectionLostError, match="a stream from the host"):
        await running
    (tmp_path / "go").touch()


async def test_stalled_connection_kills_old_commands_and_keeps_locks(
    sshd: Sshd, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulates a firewall that drops all packets: neither side sees the connection close."""

    async def running_scripts() -> int:
        listed = (await quiet.run(["ps", "-eo", "pid,ppid,args"])).stdout.splitlines()
        parents = dict(line.split()[:2] for line in listed if f"{tmp_path}/runs" in line)
        # Between fork and exec, the script's `sleep` has the same arguments as the script.
        return len([parent for parent in parents.values() if parent not in parents])

    monkeypatch.setattr(ssh, "HEARTBEAT_INTERVAL", 1.0)
    quiet = await reach(sshd)
    lock = str(tmp_path / "lock")
    async with quiet.hold_lock(lock):
        running = asyncio.create_task(quiet.run(slow(tmp_path)))
        await when_there(tmp_path / "begun")
        silenced = sshd.sessions()  # only now, because the transport may have reconnected on a busy machine
        for session in silenced:
            session.send_signal(signal.SIGSTOP)
        try:
            await until(
                lambda: running.done() or (tmp_path / "runs").read_text().count("x") > 1, "the command is rerun"
            )
            assert not running.done(), running.result()
        finally:
            for session in silenced:
                session.send_signal(signal.SIGCONT)
        monkeypatch.undo()  # a busy machine must not look like another stall
        other = await reach(sshd)
        with pytest.raises(LockedError):
            async with other.hold_lock(lock):
                pass
        await until_equal(running_scripts, 1)
        (tmp_path / "go").touch()
        assert (await running).exit_code == 0
    async with other.hold_lock(lock):
        pass
    await quiet.close()
    await other.close()


async def test_helper_counts_as_running_until_its_last_thread_has_exited() -> None:
    """Until then it holds the host's lock, and its successor would report another operator."""
    script = "import ctypes, sys, threading; threading.Thread(target=sys.stdin.read).start(); "
    script += "ctypes.CDLL(None).pthread_exit(0)"
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE) as helper:  # noqa: ASYNC220
        await until(lambda: psutil.Process(helper.pid).status() == psutil.STATUS_ZOMBIE, "the main thread has exited")
        assert host_agent.identity(helper.pid)

        helper.stdin.close()

        await until(lambda: not host_agent.identity(helper.pid), "the helper has exited")


async def test_streams_work_with_max_sessions_1(host: ReconnectingTransport) -> None:
    assert (await host.stream_in(["cat"], iter([b"a" * 100_000]))).stdout == "a" * 100_000


async def test_error_for_a_lost_host_names_the_running_command(tmp_path: pathlib.Path) -> None:
    with running_sshd(tmp_path) as server:
        transport = await reach(server, reconnect_timeout=0.5)
        running = asyncio.create_task(transport.run(slow(tmp_path)))
        await when_there(tmp_path / "begun")
        sessions = server.sessions()
    for session in sessions:
        session.kill()

    with pytest.raises(HostUnreachableError, match=r"loop: .*reconnecting failed for 0.5 s: `sh -c") as reported:
        await running
    assert reported.value.exit_code == 4
    await transport.close()
