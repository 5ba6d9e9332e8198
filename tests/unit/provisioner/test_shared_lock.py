"""The shared lock on servers with different rules, and the moments at which a command saves the state."""

import asyncio
import io

import pytest

from inventory.model import ClusterSpec
from provisioner.actions.execute import log_entry
from provisioner.actions.team_state import attach_state, locked_state, refresh_state, share_state, unlock_state
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, ActionPlan
from provisioner.execution.execute import Step, execute_plan
from provisioner.execution.ledger import Ledger
from provisioner.journal import Journal
from provisioner.machines.existing import ExistingMachines
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.sharing.archive import StateKey, read_files
from provisioner.sharing.link import is_shared, read_link
from provisioner.snapshots import s3
from provisioner.state import ClusterHome, ClusterRecord, LockedError
from provisioner.transports.login import SshAccess
from tests.fakes.conditional_bucket import conditional_bucket

URL = "s3://states/team"


@pytest.fixture(autouse=True)
def quick(monkeypatch, tmp_path):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr(StateKey, "derive", lambda passphrase, salt=b"": StateKey(bytes(16), bytes(32)))
    monkeypatch.setattr(s3, "RETRY_DELAYS", (0.001,) * 4)


@pytest.fixture
def first(tmp_path):
    home = ClusterHome(tmp_path / "first", "prod")
    home.write_record(ClusterRecord(provider="static", inventory="hosts: [{name: m, address: 127.0.0.1}]"))
    return home


@pytest.fixture
def second(tmp_path):
    return ClusterHome(tmp_path / "second", "prod")


@pytest.fixture
def bucket(request, first, second):
    with conditional_bucket(getattr(request, "param", "quoted")) as server:
        share_state(first, URL, server.url, str)
        attach_state(second, URL, server.url, str, replace=False)
        yield server


def progress():
    return PlainProgress(io.StringIO())


def shared_files(colleague):
    """Return what a colleague would have if the running command were killed now."""
    refresh_state(colleague, progress())
    return read_files(colleague)


@pytest.mark.parametrize("bucket", ["quoted", "bare", "weak"], indirect=True)
def test_lock_excludes_colleagues_whatever_the_form_of_the_etag(bucket, first, second):
    with locked_state(first, progress()):
        (first.path / "note").write_text("first")
        with pytest.raises(LockedError, match="another operator"), locked_state(second, progress()):
            pass

    with locked_state(second, progress()):
        assert (second.path / "note").read_text() == "first"


@pytest.mark.parametrize(
    ("rule", "why"),
    [("ignoring", "ignores If-Match"), ("rejecting", "object is unchanged"), ("unimplemented", "does not implement")],
)
def test_server_that_cannot_lock_is_rejected_and_keeps_nothing(first, rule, why):
    with conditional_bucket(rule) as server, pytest.raises(ProvisionError, match=f"{why}.*supports conditional writes"):
        share_state(first, URL, server.url, str)

    assert (server.objects, is_shared(first)) == ({}, False)


def test_locking_ends_if_the_server_starts_to_reject_every_condition(bucket, first):
    bucket.rule = "rejecting"

    with pytest.raises(ProvisionError, match="object is unchanged"), locked_state(first, progress()):
        pass


def test_throttled_write_is_repeated(bucket, first, second):
    with locked_state(first, progress()):
        (first.path / "note").write_text("first")
        bucket.throttled_writes = 3

    assert shared_files(second)["note"] == b"first"


def test_server_that_always_throttles_is_reported(bucket, first):
    bucket.throttled_writes = 100

    with pytest.raises(ProvisionError, match="TooManyRequests"), locked_state(first, progress()):
        pass

    assert bucket.throttled_writes == 95


def run_actions(home, **work):
    run = Run(
        spec=ClusterSpec(name="prod", hosts=()),
        home=home,
        provider=ExistingMachines(),
        access=SshAccess(known_hosts=home.known_hosts),
        progress=progress(),
    )
    done = set()

    def step(name):
        async def perform():
            work[name]()
            done.add(name)

        async def is_done():
            return name in done

        return Step(perform, is_done)

    names = tuple(work)
    plan = ActionPlan("test", "prod", tuple(Action(name, name, after=names[:at]) for at, name in enumerate(names)))
    steps = {name: step(name) for name in work}
    asyncio.run(execute_plan(plan, steps, Ledger(home.ledger, "test"), on_entry=lambda entry: log_entry(run, entry)))


def test_state_is_saved_before_and_after_each_action(bucket, first, second):
    seen = []
    with locked_state(first, progress()):
        (first.path / "intent").touch()
        run_actions(first, look=lambda: seen.extend(shared_files(second)), create=(first.path / "new.key").touch)

        assert "intent" in seen
        assert "new.key" in shared_files(second)


def test_no_action_starts_after_the_lock_was_removed(bucket, first, second):
    started = []

    def overtaken_run():
        with locked_state(first, progress()):
            unlock_state(second, read_link(first).lock_id, progress())
            run_actions(first, change=lambda: started.append("change"))

    with pytest.raises(LockedError, match="lost its lock"):
        overtaken_run()

    assert not started


def test_state_is_saved_around_each_phase_and_only_if_it_changed(bucket, first, second):
    shown = progress()
    with locked_state(first, shown):
        (first.path / "intent").touch()
        with shown.phase("Issue certificates"):
            assert "intent" in shared_files(second)
            (first.path / "new.key").touch()
        assert "new.key" in shared_files(second)

        writes = bucket.writes
        with shown.phase("Inspect"):
            pass
        assert bucket.writes == writes


def test_journal_is_saved_before_a_resource_is_created(bucket, first, second):
    with locked_state(first, progress()):
        Journal(first.journal, first.checkpoint).record_creation("cloud", "machine/m")

        assert b"machine/m" in shared_files(second)["journal"]


def test_broken_link_in_the_state_is_reported(first):
    (first.path / "link").symlink_to("missing")

    with pytest.raises(ProvisionError, match="broken link"):
        read_files(first)
