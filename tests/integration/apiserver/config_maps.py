"""Fill a namespace with ConfigMaps."""

from tests.integration.conftest import Api

PATH = "/api/v1/namespaces/{}/configmaps"


async def fill(api: Api, namespace: str, number: int, size: int = 10) -> str:
    await api.namespace(namespace)
    path = PATH.format(namespace)
    for at in range(number):
        labels = {"half": "even" if at % 2 == 0 else "odd"}
        obj = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"c{at}", "labels": labels},
            "data": {"text": "x" * size},
        }
        assert (await api.call("POST", path, obj))[0] == 201
    await api.server.cache.catch_up()
    return path
