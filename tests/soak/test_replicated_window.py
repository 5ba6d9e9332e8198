"""A maintenance window reboots five hosts under PostgreSQL with 5 GB on the class `replicated`, and loses no write."""

import pytest

from tests.bench.recovery import database
from tests.bench.recovery.sites import note
from tests.machines.conftest import operator  # noqa: F401
from tests.machines.package_archive import VERSIONS, security_update
from tests.soak.replicated_database import CLAIM, Database, five_hosts

GIGABYTES = 5


@pytest.mark.timeout(3600)
def test_a_window_reboots_every_host_and_loses_no_write(operator, tmp_path):  # noqa: F811
    with five_hosts(operator) as cluster:
        site, db = cluster.site, Database(cluster, "shop").create(GIGABYTES)
        db.wait_replicated()
        site.on_hosts(security_update())
        with db.writing() as commits:
            site.set_window(tmp_path)
            progress = site.wait_for_end()
        note(f"the client waited {database.longest_gap(commits, 0):.1f} s at most")
        assert (sorted(progress.done), progress.left_undone) == (sorted(site.addresses), ())
        assert site.on_hosts(f"test ! -e /run/reboot-required && {VERSIONS}") == ["2 1 "] * 5
        assert db.missing(commits) == []
        assert db.kubectl("get", "pvc", "-oname").split() == [f"persistentvolumeclaim/{CLAIM}"]
        assert "Switched" in db.kubectl("get", "events")
        db.wait_replicated()
