"""Errors are reported before slow work starts, and an interrupted command does not wait for that work."""

import asyncio
import pathlib
import socket
import threading
from collections.abc import Iterator

import pytest
from click.testing import CliRunner

from provisioner import releases
from provisioner.background import in_background
from provisioner.cli import provision


@pytest.fixture
def refusing() -> Iterator[int]:
    """A reserved port with no listener."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


@pytest.mark.parametrize("more", [(), ("--dry-run",)], ids=["for real", "dry run"])
def test_unreachable_host_is_reported_before_a_bundle_is_built(
    more: tuple[str, ...], refusing: int, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    built: list[object] = []
    monkeypatch.setattr(releases, "ensure_bundle", lambda *arguments: built.append(arguments))
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "home"))
    hosts = tmp_path / "hosts.yaml"
    hosts.write_text(f"hosts: [{{name: a, address: 127.0.0.1, ssh: {{port: {refusing}}}}}]\n")

    result = CliRunner().invoke(provision, ["cluster", f"--inventory={hosts}", *more])

    assert (result.exit_code, built) == (4, [])
    assert f"a: no response: 127.0.0.1:{refusing}" in result.stderr
    assert ("over SSH without changing them: a (root@127.0.0.1)" in result.stderr) == bool(more)


async def test_cancelled_caller_does_not_wait_for_background_work() -> None:
    begun, end = threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        end.wait()

    waiting = asyncio.ensure_future(in_background(work))
    await asyncio.to_thread(begun.wait)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    end.set()


async def test_background_work_returns_its_result_or_error() -> None:
    assert await in_background(lambda: 7) == 7
    with pytest.raises(ValueError, match="no"):
        await in_background(lambda: int("no"))
