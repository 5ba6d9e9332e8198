"""An etcd member is restarted only while the others keep the quorum."""

from pathlib import Path
from typing import Any, cast

import pytest

from inventory.model import Role
from provisioner.errors import ProvisionError
from provisioner.phases.start_etcd import restart_member
from provisioner.transports.base import CommandResult
from tests.unit.provisioner.counted_work import run_of


class HealthyMember:
    etcd_port = 2379

    async def run(self, *_: Any, **__: Any) -> CommandResult:
        return CommandResult(0, "", "")


async def test_a_member_without_a_connection_counts_as_unhealthy(tmp_path: Path) -> None:
    run = run_of(tmp_path, 5)
    restarted, healthy, _stopped = run.spec.with_role(Role.ETCD)
    run.transports.update({host.name: cast(Any, HealthyMember()) for host in (restarted, healthy)})

    with pytest.raises(ProvisionError, match=r"1 of the other members is healthy"):
        await restart_member(run, restarted)
