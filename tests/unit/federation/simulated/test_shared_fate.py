"""The federation says when its hosts or the bucket are machines of the member with the data."""

from cluster.api.resources import NODES
from cluster.client.rest import ApiClient
from federation.api.resources import CLUSTERS
from federation.host import shared_fate
from federation.host.shared_fate import shared_fate_warnings, single_host_warnings

ELSEWHERE, MASTER, WORKER = "192.0.2.9", "192.0.2.1", "192.0.2.2"


async def test_only_a_majority_of_the_hosts_or_a_bucket_on_the_members_machines_is_named(stack, monkeypatch):
    for name, addresses in (("east", (MASTER, WORKER)), ("west", (ELSEWHERE,))):
        member = await stack.add(name)
        async with ApiClient(member.config) as client:
            for number, address in enumerate(addresses):
                member.put(NODES, {"metadata": {"name": f"node-{number}"}})
                status = {"addresses": [{"type": "InternalIP", "address": address}]}
                await client.patch(NODES, f"node-{number}", {"status": status}, subresource="status")
    east = await stack.api.get(CLUSTERS, "east")

    async def warnings(hosts, bucket=ELSEWHERE):
        found = await shared_fate_warnings(stack.api, hosts, east, [f"s3:https://{bucket}:9000/backups"])
        return " ".join(found)

    spread = {"a": MASTER, "b": ELSEWHERE, "c": "192.0.2.10"}
    assert await warnings(spread) == ""
    assert "lost with east, whose machines include a, c." in await warnings(spread | {"c": WORKER})
    assert f"The bucket at {WORKER} is on a machine of east" in await warnings(spread, WORKER)
    for own, expected in ((ELSEWHERE, False), (WORKER, True)):
        monkeypatch.setattr(shared_fate, "_is_own_address", own.__eq__)
        assert ("include this machine" in await warnings({})) == expected
    assert [len(single_host_warnings(hosts)) for hosts in ({}, {"a": MASTER}, spread)] == [1, 1, 0]
