"""Each of three sites loses the power of its one machine, which a master and a federation host share."""

import pathlib

import pytest

from inventory.model import CONTAINER_DIR
from tests.machines.conftest import Operator, operator as operator
from tests.machines.wide_area import RemoteSite
from tests.soak.three_sites import three_sites
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2400)


def test_client_is_served_with_its_data_and_the_site_returns_without_a_command(
    operator: Operator, tmp_path: pathlib.Path
) -> None:
    with three_sites(operator, "power", tmp_path, machines=1) as sites:
        sites.lose_each_site(RemoteSite.power_off, RemoteSite.power_on)

        east, west = sites.area.sites["east"], sites.area.sites["west"]
        assert "is skipped" in (done := operator.provision("federation", "os-update", "power")).out + done.err
        assert (done := operator.provision("destroy", "power-west")).code == 0, done.err + done.out
        assert (done := operator.provision("federation", "status", "power")).code == 0, done.err + done.out
        sites.federate("destroy", "power", "--yes")
        remains = f"ls -d {CONTAINER_DIR} /etc/systemd/system/hanse-federation-host.service 2>/dev/null || true"
        eventually(lambda: not east.sh(0, remains) + west.sh(0, remains), "the containers are removed")
        assert sites.reader.fetch(east.address())
        assert "Nothing to do" in operator.provision("cluster", "power-east", "--no-merge").out
