"""A member keeps the URLs of its fences valid without its federation."""

import asyncio
import base64

from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.fencing.fences import NAME, NAMESPACE, Fence, config_map_with, fences_in
from cluster.fencing.signing import keep_signed
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.federations.simulated.stack import background

KEYS = dict.fromkeys(("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), base64.b64encode(b"a").decode())


def test_the_urls_change_every_day_and_no_lease_is_confirmed():
    async def play() -> list[list[Fence]]:
        client, days = MemoryClient(MemoryApi()), []
        fields = {"namespace": "default", "term": "one", "renewals": 7, "repository": "s3:s3.example.com/backups"}
        fences = [Fence(name=name, secret_name=name, **fields) for name in ("absent", "keys")]
        await client.create(SECRETS, {"metadata": {"namespace": "default", "name": "keys"}, "data": KEYS})
        await client.create(CONFIG_MAPS, config_map_with(None, fences))
        async with background(keep_signed(client)):
            for _ in range(2):
                await asyncio.sleep(25 * 3600)
                days.append(list(fences_in(await client.get(CONFIG_MAPS, NAME, namespace=NAMESPACE)).values()))
        return days

    (absent, first), (_, second) = virtual_time.run(play())

    assert first.witness.put_lease.startswith("https://s3.example.com/backups/default/fencing/one/lease?")
    assert first.witness.put_lease != second.witness.put_lease
    assert (absent.renewals, second.renewals) == (7, 7)
