"""A copy of an application in another namespace gets no key to the backups of the original."""

from cluster.api.resources import SECRETS
from tests.federations.simulated.backup_commands import provision_backup
from tests.federations.simulated.backup_sites import backup_sites
from tests.federations.simulated.data_sites import NAMESPACE


async def test_only_the_original_namespace_gets_the_secret_of_the_repository_back(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.add_claim("uploads", "1")
        await east.create(SECRETS, "login", data={"password": "YQ=="})
        await provision_backup(east, "create")

        assert "Secret repository is left out" in await provision_backup(east, "restore", "--into=copy")
        assert [bool(east.member.get(SECRETS, name, "copy")) for name in ("login", "repository")] == [True, False]

        await east.client.delete(SECRETS, "repository", namespace=NAMESPACE)
        await provision_backup(east, "restore", "--overwrite", "--yes")
        assert east.member.get(SECRETS, "repository", NAMESPACE)
