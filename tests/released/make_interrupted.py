"""
Create the state of a release's interrupted operations, for the tests of later releases. Run it with that release:

    cd SOURCE-OF-THE-RELEASE && PYTHONPATH=. python …/make_interrupted.py OUT.tar.xz

The release's own commands run against stubbed hosts and are killed halfway. The archive has a folder for each:

    OPERATION/home/    $HANSE_HOME
    OPERATION/done     the actions that the hosts have received
    shared             the S3 object of the interrupted `nodes add`, if the release can share a state

The stubs cannot run an adoption or a move to new hosts, so the functions that record those are called directly.
"""

import contextlib
import importlib
import os
import runpy
import shutil
import sys
import tempfile
from pathlib import Path
from unittest import mock

from cluster import stored_formats
from provisioner.actions.etcd import restore_on_new_hosts
from provisioner.state import ClusterHome
from provisioner.state_files import write_stored
from tests.kill_points.stubbed import NAME, StubbedSite

KILLED = {
    "add": "provision nodes add c --inventory=w2.yaml",
    "remove": "provision nodes remove c w1",
    "replace": "provision nodes replace c m2 --inventory=m4.yaml",
    "upgrade": "provision upgrade c --to=3333333333333333",
    "rotate-ca": "provision certs rotate-ca c",
    "rotate-key": "provision secrets rotate-key c",
    "os-update": "provision os-update c",
    "restore": "provision etcd restore c",
}
URL, PASSPHRASE = "s3://states/team", "passphrase"
_HERE = Path(__file__).parent


def _keep(folder: Path, target: Path) -> None:
    shutil.copytree(folder / "home", target / "home")
    if (folder / "done").exists():
        shutil.copy(folder / "done", target)


def _shared(home: ClusterHome) -> bytes:
    os.environ.update(AWS_ACCESS_KEY_ID="test", AWS_SECRET_ACCESS_KEY="test", AWS_DEFAULT_REGION="us-east-1")
    with runpy.run_path(str(_HERE.parent / "fakes" / "conditional_bucket.py"))["conditional_bucket"]() as bucket:
        importlib.import_module("provisioner.actions.team_state").share_state(home, URL, bucket.url, lambda: PASSPHRASE)
        [content] = bucket.objects.values()
    return content


def _fill(folder: Path, target: Path) -> None:
    site, home = StubbedSite(folder), ClusterHome(folder / "home", NAME)
    with site.stubbed():
        for operation, command in KILLED.items():
            halfway = site.edges(command) // 2
            site.renew()
            assert site.run(command, f"#{halfway}=kill").code == -9, command
            _keep(folder, target / operation)
    site.renew()
    inventory, [snapshot] = Path("m4.yaml"), home.snapshots.iterdir()
    move = restore_on_new_hosts.planned_move(home, home.read_record(), inventory, snapshot)
    restore_on_new_hosts.note_move(home, move, inventory)
    _keep(folder, target / "move")
    if hasattr(home, "adoption"):
        site.renew()
        (home.path / "cluster.json").unlink()
        write_stored(home.adoption, stored_formats.CHANGE, {"stage": "sign"})
        _keep(folder, target / "adopt")
        shutil.copytree(target / "add" / "home", folder / "shared")
        (target / "shared").write_bytes(_shared(ClusterHome(folder / "shared", NAME)))


def main() -> None:
    archive = Path(sys.argv[1]).absolute()
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryDirectory() as target,
        contextlib.chdir(folder),
        mock.patch("socket.gethostname", return_value="operator"),
    ):
        _fill(Path(folder), Path(target))
        runpy.run_path(str(_HERE / "make_data.py"))["pack"](Path(target), archive)


if __name__ == "__main__":
    main()
