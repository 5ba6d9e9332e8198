"""Each of three sites loses its link. Prints the times to recovery."""

import pathlib

import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.machines.wide_area import RemoteSite
from tests.soak.three_sites import three_sites

pytestmark = pytest.mark.timeout(2400)


def test_client_is_served_with_its_data_and_the_site_returns_without_a_command(
    operator: Operator, tmp_path: pathlib.Path
) -> None:
    with three_sites(operator, "link", tmp_path, machines=2) as sites:
        sites.lose_each_site(RemoteSite.cut_link, RemoteSite.restore_link)
