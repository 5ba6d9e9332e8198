"""Run `provision` in this process against a simulated cloud whose machines are never contacted."""

import pathlib
import shlex
from typing import Any

import pytest
from click.testing import CliRunner, Result

from provisioner.actions.describe import DescribedCluster, describe_record, machine_provider
from provisioner.cli import lifecycle, provision
from provisioner.machines.base import MachineState
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.state import ClusterHome
from tests.docs.guides import guide


def documented(page: str) -> list[list[str]]:
    """Return the arguments of the page's commands that create a cluster: the dry run, then the real one."""
    lines = [line for blocks in guide(page).values() for block in blocks for line in block.splitlines()]
    return [shlex.split(line)[1:] for line in lines if line.startswith("provision cluster prod --provider")][:2]


class Commands:
    """Everything up to the first SSH connection is real. tests/machines/test_8_clouds.py covers the rest."""

    def __init__(self, folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = ClusterHome(folder, "prod")
        monkeypatch.setenv("HANSE_HOME", str(folder))
        monkeypatch.setenv("KUBECONFIG", str(folder / "kubeconfig"))
        monkeypatch.setitem(CloudMachines.__init__.__kwdefaults__, "visibility_timeout", 0.0)
        monkeypatch.setitem(CloudMachines.__init__.__kwdefaults__, "poll_interval", 0.01)
        monkeypatch.setattr(lifecycle, "apply_cluster", _create_machines)
        monkeypatch.setattr(lifecycle, "plan_cluster", _nothing)
        monkeypatch.setattr(lifecycle, "planned_follow_up", _nothing)
        monkeypatch.setattr(lifecycle, "follow_up", _no_follow_up)
        monkeypatch.setattr(lifecycle.user_kubeconfigs, "merge_login", lambda _: None)

    def run(self, *words: str) -> Result:
        return CliRunner().invoke(provision, words, catch_exceptions=False)

    def succeed(self, *words: str) -> str:
        done = self.run(*words)
        assert done.exit_code == 0, done.output
        return done.output

    def fail(self, *words: str) -> str:
        done = self.run(*words)
        assert done.exit_code != 0, done.output
        return " ".join(done.output.split())

    @property
    def cluster(self) -> DescribedCluster:
        record = self.home.read_record()
        assert record is not None
        return DescribedCluster(describe_record(self.home, record), record)

    def existing(self) -> Any:
        return machine_provider(self.home, self.cluster.record).observe_all()

    def require_converged(self) -> None:
        """Assert that each desired resource exists with all its parts, and that hosts have their addresses."""
        spec, record = self.cluster.spec, self.cluster.record
        machines = machine_provider(self.home, record)
        existing = machines.observe_all()
        assert {existing[f"machine/{host.name}"].state for host in spec.hosts} == {"running"}
        pending = machines.pending_changes(spec.hosts, existing)
        assert not pending, pending
        assert machines.admits(record.cloud.admin_cidrs, existing)
        for host in spec.masters if record.cloud.is_public else ():
            assert host.reached_at == existing[f"machine/{host.name}"].address
        pinned = {line.split()[0] for line in self.home.known_hosts.read_text().splitlines()}
        assert pinned >= {host.reached_at for host in spec.hosts}


async def _create_machines(run: Any, record: Any) -> tuple[()]:
    """Do what `apply_cluster` does before it connects: create machines only if one is not running."""
    run.home.write_record(record)
    if set(run.provider.observe(run.spec.hosts).values()) != {MachineState.RUNNING}:
        await run.provider.create(run.spec.hosts, run.progress.line)
    return ()


async def _nothing(*_: Any) -> tuple[()]:
    return ()


async def _no_follow_up(home: ClusterHome, _: Any) -> tuple[DescribedCluster, tuple[()]]:
    record = home.read_record()
    return DescribedCluster(describe_record(home, record), record), ()
