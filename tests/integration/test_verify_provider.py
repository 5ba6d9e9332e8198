"""`provision verify --provider` asks first, and cleans up however it ends. No machine is contacted."""

import asyncio
import json
import pathlib
import signal

import pytest

from provisioner.actions.provider_check import trial
from provisioner.machines.cloud.driver import CloudError
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.machines.hetzner.driver import HetznerDriver
from tests.clouds.commands import Commands
from tests.hetzner_server import hetzner_server

TOKEN = "made-up-0123456789"
VERIFY = ("verify", "prod", "--provider=hetzner", "--ssh-via=private", "--nodes=1")
REPORT = pathlib.Path("prod.json")


@pytest.fixture
def project(monkeypatch):
    with hetzner_server() as (endpoint, project):
        monkeypatch.setenv("HCLOUD_ENDPOINT", endpoint)
        monkeypatch.setenv("HCLOUD_TOKEN", TOKEN)
        yield project


@pytest.fixture
def commands(project, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Commands(tmp_path / "home", monkeypatch)


@pytest.fixture
def end_with(project, monkeypatch):
    """Return a function that sets the error or signal that comes when the machines exist."""
    create = CloudMachines.create

    def end_with(end):
        async def create_and_end(*arguments):
            await create(*arguments)
            assert project.of("servers")
            if isinstance(end, Exception):
                raise end
            signal.raise_signal(end)
            await asyncio.Event().wait()

        monkeypatch.setattr(CloudMachines, "create", create_and_end)

    # In the background or under nohup, the tests inherit ignored signals.
    defaults = {signal.SIGINT: signal.default_int_handler, signal.SIGHUP: signal.SIG_DFL}
    before = {number: signal.signal(number, handler) for number, handler in defaults.items()}
    yield end_with
    for number, handler in before.items():
        signal.signal(number, handler)


def statuses():
    return {check["name"]: check["status"] for check in json.loads(REPORT.read_text())["checks"]}


def rejection(why="no reason"):
    return CloudError("the request was rejected", why=why, next_step="Run again.")


def test_cost_is_shown_and_nothing_is_created_without_consent(commands, project):
    assert "per month" in commands.succeed(*VERIFY, "--dry-run")
    assert "Add --yes" in commands.fail(*VERIFY)

    assert (project.made(), commands.home.path.exists(), REPORT.exists()) == ({}, False, False)


def test_existing_cluster_and_report_are_never_touched(commands, project):
    commands.succeed("cluster", *VERIFY[1:])
    before = project.made()
    REPORT.write_text("mine")

    assert "the name prod is in use" in commands.fail(*VERIFY, "--yes")
    assert "it exists" in commands.fail("verify", *VERIFY[2:], f"--report={REPORT}", "--yes")
    assert (project.made(), REPORT.read_text()) == (before, "mine")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--provider=static"], "it creates no machines"),
        (["--provider=hetzner", "--cis"], "cannot be combined"),
        (["--provider=hetzner", "--report=missing/file"], "its directory is missing"),
        (["--nodes=2", "--dry-run"], "--provider is required with --nodes, --dry-run"),
    ],
)
def test_wrong_options_are_rejected(commands, words, message):
    assert message in commands.fail("verify", *words)


def test_failed_creation_is_cleaned_up_and_reported_without_secrets(commands, project, end_with):
    private = (TOKEN, "arn:aws:iam::123456789012:user/ada", "210987654321", "11.22.33.44")
    end_with(rejection(f"{' '.join(private)} 10.0.0.4"))

    assert commands.run(*VERIFY, "--yes").exit_code == 1

    assert statuses() == {"creation": "failed", "destruction": "passed", "leftovers": "passed"}
    assert f"rejected: {'<redacted> ' * len(private)}10.0.0.4" in REPORT.read_text()
    assert (project.made(), commands.home.path.exists()) == ({}, False)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_interrupted_run_is_cleaned_up(commands, project, end_with, number):
    end_with(number)

    assert commands.run(*VERIFY, "--yes").exit_code == 130

    assert statuses() == {"checks": "failed", "destruction": "passed", "leftovers": "passed"}
    assert project.made() == {}


def test_crashed_run_is_cleaned_up(commands, project, end_with):
    end_with(ZeroDivisionError())

    with pytest.RaisesGroup(ZeroDivisionError, flatten_subgroups=True, allow_unwrapped=True):
        commands.run(*VERIFY, "--yes")

    assert (statuses()["checks"], project.made()) == ("failed", {})


def test_resource_that_survives_its_deletion_is_named(commands, end_with, monkeypatch):
    remove = HetznerDriver.remove
    monkeypatch.setattr(HetznerDriver, "remove", lambda *call: call[1] == "network" or remove(*call))
    monkeypatch.setattr(trial, "LISTING_TIMEOUT", 0.0)
    end_with(rejection())

    assert "these resources still exist: network (" in commands.fail(*VERIFY, "--yes")
    assert statuses()["leftovers"] == "failed"


def test_failed_cleanup_keeps_the_state_for_destroy(commands, project, end_with, monkeypatch):
    def reject(*_):
        raise rejection()

    end_with(rejection())
    with monkeypatch.context() as patch:
        patch.setattr(HetznerDriver, "remove", reject)
        output = commands.fail(*VERIFY, "--yes")

    assert "may be billed. Run `provision destroy prod`" in output
    assert "machine/prod-1 (" in REPORT.read_text()
    commands.succeed("destroy", "prod")
    assert project.made() == {}
