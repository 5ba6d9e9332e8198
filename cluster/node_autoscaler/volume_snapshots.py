"""Read the VolumeSnapshotContents, which are not watched because their addon can be absent."""

from cluster.api.storage.snapshots import CONTENTS
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound


async def list_contents(client: ApiClient) -> list[Object]:
    try:
        return list((await client.list(CONTENTS)).get("items") or ())
    except NotFound:
        return []
