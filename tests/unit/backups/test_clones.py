"""A backup that reads a clone of a snapshot continues the backups of the original."""

import shutil
import subprocess

from cluster.data.applications.claim_groups import ClaimGroup
from cluster.data.applications.contents import was_emptied
from cluster.data.copies.pods.manifests import Substitutes
from cluster.data.copies.restic.volumes import Volumes

CLAIM = {"metadata": {"name": "data"}}


def output_of(script, folder):
    return subprocess.check_output(["sh", "-ec", script, "sh", folder])


async def survey(folder, **clones):
    class Pod:
        async def shell(self, script, _):
            return output_of(script, folder)

    return (await Volumes(None, [(Pod(), ClaimGroup(("data",)))], Substitutes(clones=clones)).survey())["data"]


async def test_a_clone_in_another_directory_counts_as_emptied_only_without_its_files(tmp_path):
    (original := tmp_path / "original").mkdir()
    (original / "table").write_text("rows")
    clone = shutil.copytree(original, tmp_path / "clone")
    live, cloned = await survey(original), await survey(clone, data="clone")

    assert not was_emptied(CLAIM, live, cloned)
    assert not was_emptied(CLAIM, cloned, live)
    (clone / "table").unlink()
    assert was_emptied(CLAIM, cloned, await survey(clone, data="clone"))
