"""An upgrade from a release that is too old has a way out when it fails. Uses simulated hosts."""

import dataclasses
import random

import pytest

from provisioner import releases as recorded
from provisioner.state import ClusterHome
from tests.operators import commands
from tests.operators.simulated import releases
from tests.operators.simulated.site import simulated_site
from tests.operators.simulated.world import OLD_RELEASE
from tests.operators.team import Team


@pytest.mark.parametrize(("version", "outcome"), [("0.4.0", "all hosts were rolled back"), ("0.2.0", "cannot go back")])
def test_a_failed_upgrade_rolls_back_if_it_can_and_then_succeeds(version, outcome, tmp_path, monkeypatch):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = Team(site, random.Random(1))
        team.succeed(*commands.create(team, 1, 1), f"--release={site.other_release(0, OLD_RELEASE)}")
        monkeypatch.setitem(releases._metadata(OLD_RELEASE)[0], "version", version)
        home = ClusterHome(site.home(0), "sim")
        current = recorded.read_release_state(home).current
        versions = current.versions._replace(hanse_version="")  # earlier versions did not record it
        recorded._write(home, recorded.ReleaseState(dataclasses.replace(current, checksums={}, versions=versions)))
        site._world.broken.add(("host-2", "kubelet", releases.INSTALLED))

        assert outcome in str(team.run(["upgrade", "sim"]))
        assert f"runs Hanse {version}" in str(team.run(["secrets", "rotate-key", "sim"]))

        site._world.broken.clear()
        team.succeed("upgrade", "sim")
        team.succeed("secrets", "rotate-key", "sim")


def test_an_unfinished_upgrade_to_a_release_that_is_too_old_continues_to_the_installed_one(tmp_path, monkeypatch):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = Team(site, random.Random(1))
        team.succeed(*commands.create(team, 1, 1), f"--release={site.other_release(0, OLD_RELEASE)}")
        team.succeed("upgrade", "sim", f"--to={site.other_release(0)}", "--pause-after=masters")
        monkeypatch.setitem(releases._metadata(releases.OTHER)[0], "version", "0.5.0")
        site.other_release(0)

        team.succeed("upgrade", "sim")

        hosts = team.succeed("status", "sim").events[-1]["hosts"]
        assert {host["release"] for host in hosts} == {releases.INSTALLED}
