"""`provision cluster` prints one plan, and `--plan` runs exactly that plan. The hosts are stubbed."""

import json
import re
import time

import pytest

from provisioner.transports.base import CommandResult
from tests.kill_points import stubbed

SETTINGS = "hooks: {before_provision: [hook.yml], after_provision: [hook.yml]}\naddons: [addon.yaml]\n"
ADDON = "{apiVersion: v1, kind: Namespace, metadata: {name: first}}"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("site")


@pytest.fixture(scope="module")
def stubbed_site(folder):
    return stubbed.StubbedSite(folder)


@pytest.fixture
def site(stubbed_site, folder):
    stubbed_site.renew()
    files = {"hosts.yaml": stubbed.INVENTORY + SETTINGS, "hook.yml": "[]", "addon.yaml": ADDON}
    for name, text in files.items():
        (folder / name).write_text(text)
    return stubbed_site


def provision(site, folder, options):
    with site.stubbed():
        return site.run(f"provision cluster c --no-merge --inventory {folder}/hosts.yaml {options}")


def dry_run(site, folder):
    done = provision(site, folder, "--dry-run --json")
    assert done.code == 0, done.out
    return json.loads(done.out.splitlines()[-1])


def state_files(folder):
    paths = (folder / "home/clusters").rglob("*")
    return {path: path.read_bytes() for path in paths if path.is_file() and path.name != "lock"}


def test_run_performs_the_actions_of_its_dry_run(site, folder):
    plan = dry_run(site, folder)

    done = provision(site, folder, f"--plan {plan['digest']}")

    assert done.code == 0, done.out
    performed = site.did()
    assert sorted(performed) == sorted(action["id"] for action in plan["actions"])
    in_order = ["hook/before_provision", "Check the hosts", "Issue certificates", "Join nodes", "hook/after_provision"]
    assert [name for name in performed if name in in_order] == in_order
    assert "store addons/addon.yaml" in [change["what"] for change in plan["changes"]]
    assert not any("hook" in change["what"] for change in plan["changes"]), "hooks run every time"


@pytest.mark.parametrize("name", ["hosts.yaml", "hook.yml", "addon.yaml"])
def test_plan_is_rejected_after_an_input_has_changed(site, folder, name):
    digest, before = dry_run(site, folder)["digest"], state_files(folder)
    (folder / name).write_text((folder / name).read_text() + "\n# edited\n")

    done = provision(site, folder, f"--plan {digest}")

    assert (done.code, f"plan {digest} is out of date" in done.out) == (2, True), done.out
    assert (state_files(folder), site.did()) == (before, [])


def test_wrong_clock_is_found_before_hooks_and_certificates(site, folder, monkeypatch):
    connect, before = stubbed._connect, state_files(folder)

    async def connect_to_later_host(*arguments):
        transport = await connect(*arguments)
        transport.answers["date"] = lambda *_: CommandResult(0, f"{int(time.time()) + 86400}\n", "")
        return transport

    monkeypatch.setattr(stubbed, "_connect", connect_to_later_host)

    done = provision(site, folder, "")

    assert (done.code, "the clocks do not match" in done.out) == (3, True), done.out
    assert (state_files(folder), site.did()) == (before, [])


@pytest.mark.parametrize(
    ("state", "job", "is_started"),
    [
        ("active", "", True),
        ("activating", "", True),
        ("inactive", "7", True),
        ("inactive", "", False),
        ("failed", "", False),
    ],
)
def test_phase_fails_if_its_service_has_stopped_for_good(site, folder, monkeypatch, state, job, is_started):
    connect = stubbed._connect
    shown = (
        f"Id=containerd.service\nActiveState={state}\nJob={job}\n\nId=hanse-images.service\nActiveState=active\nJob=\n"
    )

    async def connect_to_host(*arguments):
        transport = await connect(*arguments)
        transport.answers["systemctl"] = lambda *_: CommandResult(0, shown, "")
        return transport

    monkeypatch.setattr(stubbed, "_connect", connect_to_host)
    monkeypatch.setattr(stubbed, "_ON_THIS_SIDE", re.compile("Start the container runtime"))

    done = provision(site, folder, "")

    assert (done.code == 0, "journalctl -u containerd" in done.out) == (is_started, not is_started), done.out
