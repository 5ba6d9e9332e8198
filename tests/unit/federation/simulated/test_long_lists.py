"""Multi-megabyte lists from several members are complete, ordered and in the requested form."""

import orjson
import yaml

from cluster.apiserver.responses import LARGE
from tests.fakes.member.generated import pods

PODS = 1000
PATH = "/api/v1/namespaces/default/pods"


async def test_thousands_of_pods_are_one_list_in_every_form(stack) -> None:
    for name in ("m0", "m1"):
        member = await stack.add(name)
        member.api.store.fill(*pods(PODS, name))
    body = await stack.api.request("GET", PATH)
    pod_list = orjson.loads(body)
    names = [pod["metadata"]["name"] for pod in pod_list["items"]]
    assert len(body) > LARGE
    assert (pod_list["kind"], pod_list["apiVersion"]) == ("PodList", "v1")
    assert names == [f"{member}-{number:06d}" for member in sorted(stack.members) for number in range(PODS)]
    text = await stack.api.request("GET", PATH, headers={"Accept": "application/yaml"})
    shown = yaml.load(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    assert shown["items"] == pod_list["items"]
