"""A machine that is still booting is tried again, and one that rejects the login is not."""

from unittest import mock

import pytest

from provisioner.errors import HostUnreachableError
from provisioner.phases import connect
from provisioner.transports.login import AuthenticationFailedError
from tests.unit.provisioner.counted_work import run_of

DOWN = HostUnreachableError("cannot connect", why="no route to host", next_step="")
REJECTED = AuthenticationFailedError("the host rejected the login", why="wrong key", next_step="")


@pytest.mark.parametrize(
    ("boot_timeout", "outcomes"), [(60, [DOWN, DOWN, "connected"]), (60, [DOWN, REJECTED]), (0, [DOWN])]
)
async def test_attempts_end_with_a_connection_a_rejection_or_the_timeout(tmp_path, monkeypatch, boot_timeout, outcomes):
    run, attempts = run_of(tmp_path, 1), mock.AsyncMock(side_effect=outcomes)
    monkeypatch.setattr(connect, "connect", attempts)
    monkeypatch.setattr(connect, "descriptor_of", lambda _: mock.Mock(boot_timeout=boot_timeout))

    try:
        outcome = await connect._connect_when_booted(run, run.spec.hosts[0])
    except HostUnreachableError as error:
        outcome = error

    assert (outcome, attempts.await_count) == (outcomes[-1], len(outcomes))
