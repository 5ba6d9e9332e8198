"""Multi-megabyte lists from several members are complete, ordered and in the requested form."""

from pathlib import Path

import orjson
import yaml

from cluster.apiserver.responses import LARGE
from tests.fakes.member.generated import pods
from tests.federations.world import world

PODS = 1000
PATH = "/api/v1/namespaces/default/pods"


async def test_thousands_of_pods_are_one_list_in_every_form(tmp_path: Path) -> None:
    async with world(tmp_path, members=2) as federation:
        for name, member in federation.members.items():
            member.api.store.fill(*pods(PODS, name))
        await federation.wait_phase(*federation.members)
        body = await federation.api.request("GET", PATH)
        found = orjson.loads(body)
        names = [one["metadata"]["name"] for one in found["items"]]
        assert len(body) > LARGE
        assert (found["kind"], found["apiVersion"]) == ("PodList", "v1")
        assert names == [f"{member}-{number:06d}" for member in sorted(federation.members) for number in range(PODS)]
        text = await federation.api.request("GET", PATH, headers={"Accept": "application/yaml"})
        shown = yaml.load(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        assert shown["items"] == found["items"]
