"""A command that is rejected for a wrong clock, an unfit host or a full etcd has changed nothing."""

import time

import pytest

from cluster.clock import utc_now
from cluster.machinery.status_errors import ServiceUnavailable
from provisioner.actions.certs import rotate
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.nodes.add import add_nodes
from provisioner.cli import frame
from provisioner.errors import ProvisionError
from provisioner.phases.connect import locked_hosts
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.preflight.model import Result, Severity
from provisioner.state import ClusterRecord
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.kill_points import stubbed
from tests.unit.provisioner.counted_work import run_of

DAY = 86400
ETCDCTL = "/opt/hanse/current/bin/etcdctl"


def with_clock(transport, skew):
    transport.answers["date"] = lambda *_: CommandResult(0, f"{int(time.time() + skew)}\n", "")
    return transport


def connected_run(folder, *skews):
    run = run_of(folder, len(skews))
    for host, skew in zip(run.spec.hosts, skews, strict=True):
        run.transports[host.name] = transport = with_clock(FakeTransport(host.name), skew)
        transport.answers["sh"] = lambda *_: CommandResult(0, "", "")
    return run


def files_in(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.name != "lock"}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    stubbed_site = stubbed.StubbedSite(folder)
    return stubbed_site, folder / "home/clusters"


@pytest.mark.parametrize(
    "command",
    [
        "certs rotate c",
        "certs rotate c --due",
        "certs rotate-ca c",
        "secrets rotate-key c",
        "etcd restore c",
        "etcd repair c --defragment",
        "os-update c",
        "upgrade c --to 3333333333333333",
    ],
)
def test_wrong_clock_rejects_the_command_before_any_change(site, monkeypatch, command):
    stubbed_site, state = site
    connect = stubbed._connect

    async def connect_to_earlier_host(*arguments):
        return with_clock(await connect(*arguments), -70 * DAY)

    monkeypatch.setattr(stubbed, "_connect", connect_to_earlier_host)
    stubbed_site.renew()
    before = files_in(state)

    with stubbed_site.stubbed():
        done = stubbed_site.run(f"provision {command}")

    assert (done.code, "its clock is 70 days behind this machine's" in done.out) == (3, True), done.out
    assert (files_in(state), stubbed_site.did()) == (before, [])


@pytest.mark.parametrize("command", ["add c --inventory={}/w2.yaml", "replace c m2 --inventory={}/m4.yaml"])
def test_unfit_host_does_not_enter_the_state(site, monkeypatch, command):
    stubbed_site, state = site

    async def fail(_run, hosts):
        return [Result("memory", Severity.ERROR, host.name, "too little memory", "Add some.") for host in hosts]

    monkeypatch.setattr(stubbed, "_preflight", fail)
    stubbed_site.renew()
    before = files_in(state)

    with stubbed_site.stubbed():
        done = stubbed_site.run(f"provision nodes {command.format(state.parents[1])}")

    assert (done.code, "too little memory" in done.out) == (3, True), done.out
    assert (files_in(state), stubbed_site.did()) == (before, [])


def test_no_worker_is_added_while_the_api_is_down(site, monkeypatch):
    stubbed_site, state = site

    async def unavailable(*_, **__):
        raise ServiceUnavailable("connection refused")

    monkeypatch.setattr(stubbed._Client, "get", unavailable)
    stubbed_site.renew()
    before = files_in(state)

    with stubbed_site.stubbed():
        done = stubbed_site.run(f"provision nodes add c --inventory={state.parents[1]}/w2.yaml")

    assert (done.code, "a request to the API failed: connection refused" in done.out) == (1, True), done.out
    assert (files_in(state), stubbed_site.did()) == (before, [])


async def test_wrong_clock_rejects_new_machines_before_they_are_recorded(tmp_path):
    run = connected_run(tmp_path, DAY, 0)

    with pytest.raises(ProvisionError, match="dev-1: the clocks do not match"):
        await add_nodes(run, run.spec.hosts[1:], ClusterRecord(provider="local"), "provision nodes add dev")

    assert files_in(tmp_path) == {}


def test_restore_runs_the_plan_of_its_dry_run_once_it_is_confirmed(site, monkeypatch):
    stubbed_site, state = site
    stubbed_site.renew()
    before = files_in(state)

    def decline(*_, sure, **__):
        if not sure:
            raise ProvisionError("declined", why="", next_step="")

    monkeypatch.setattr(frame, "confirm", decline)
    with stubbed_site.stubbed():
        digest = stubbed_site.run("provision etcd restore c --dry-run").out.split()[-1]
        for source in ("", "--from-data-dir m1"):
            assert "declined" in stubbed_site.run(f"provision etcd restore c {source}").out
        assert (files_in(state), stubbed_site.did()) == (before, [])
        done = stubbed_site.run(f"provision etcd restore c --plan {digest} --yes")

    assert done.code == 0, done.out


async def test_small_skew_is_accepted_and_any_skew_when_uninstalling(tmp_path):
    run = connected_run(tmp_path, -60, 60, DAY)

    async with locked_hosts(run, run.spec.hosts[:2]):
        pass
    async with locked_hosts(run, any_clock=True):
        pass
    with pytest.raises(ProvisionError, match="dev-3: the clocks do not match: its clock is 24 hours ahead"):
        await locked_hosts(run).__aenter__()


async def test_one_wrong_clock_does_not_keep_the_timer_from_renewing_the_other_hosts(tmp_path, monkeypatch):
    async def already_known(*_):
        """The facts of `run_of` stand."""

    monkeypatch.setattr(rotate, "gather_facts", already_known)
    run = connected_run(tmp_path, 0, 0, DAY)
    issue_certificates(run.spec, run.home.pki, utc_now())
    first, _, skewed = files = [run.home.pki / "hosts" / host.name / "kube-proxy.crt" for host in run.spec.hosts]
    for file in files:
        file.unlink()

    with pytest.raises(ProvisionError, match="dev-3: the clocks do not match"):
        await rotate.renew_certificates(run, only_due=True)

    assert (first.exists(), skewed.exists()) == (True, False)


async def test_renewal_plan_keeps_its_digest_until_a_certificate_is_issued(tmp_path, monkeypatch):
    async def already_known(*_):
        """The facts of `run_of` stand."""

    monkeypatch.setattr(rotate, "gather_facts", already_known)
    run, plans = connected_run(tmp_path, 0), []
    issue_certificates(run.spec, run.home.pki, utc_now())

    for only_due in (True, False, False):
        assert await rotate.renew_certificates(run, only_due=only_due, should_execute=plans.append) == 0
    assert await rotate.renew_certificates(run, only_due=False) > 0
    await rotate.renew_certificates(run, only_due=False, should_execute=plans.append)

    due, first, second, afterwards = plans
    assert len(due) == 0
    assert first.digest == second.digest != afterwards.digest


@pytest.mark.parametrize(("skew", "problem"), [(DAY, "the clocks do not match"), (0, "NOSPACE.*etcd repair dev")])
async def test_snapshot_before_a_change_checks_the_clock_and_the_alarms(tmp_path, skew, problem):
    run = connected_run(tmp_path, skew)
    transport = run.transports["dev-1"]
    transport.answers[ETCDCTL] = lambda *_: CommandResult(0, "memberID:1 alarm:NOSPACE\n", "")

    with pytest.raises(ProvisionError, match=problem):
        await take_snapshot(run, keep=1)

    assert not any("save" in argv for argv in transport.commands)
