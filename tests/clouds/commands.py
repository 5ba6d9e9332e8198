"""Run `provision` in this process against a simulated cloud whose machines are never contacted."""

import contextlib
import pathlib
import shlex
from typing import Any

import pytest
from click.testing import CliRunner, Result

from provisioner.actions.cluster import apply, observe
from provisioner.actions.describe import DescribedCluster, describe_record, machine_provider
from provisioner.bundle.model import Bundle
from provisioner.cli import provision
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import run_once
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.phase_titles import CREATE_NETWORK
from provisioner.plan import Phase
from provisioner.state import ClusterHome
from tests.docs.guides import guide

_WITHOUT_SSH = (CREATE_NETWORK, Phase.CREATE_MACHINES)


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
        monkeypatch.setattr(observe, "_find_bundle", lambda _: Bundle("1" * 16))
        monkeypatch.setattr(observe, "_observe_hosts", _nothing)
        monkeypatch.setattr(apply, "connect_hosts", _nothing)
        monkeypatch.setattr(apply, "expecting_files", lambda _: contextlib.nullcontext())
        add = PlanBuilder.add

        def add_without_ssh(builder, action, step, **how):
            async def do():  # no host is connected afterwards, which the postcondition of new machines requires
                if action.id in _WITHOUT_SSH and not await step.done():
                    await step.do()

            is_kept = action.id == "record" or action.id.endswith("/machine")
            return add(builder, action, step if is_kept else run_once(do), **how)

        monkeypatch.setattr(PlanBuilder, "add", add_without_ssh)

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


async def _nothing(*_: Any, **__: Any) -> None:
    """Stand in for work on the hosts."""
