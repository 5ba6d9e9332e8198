"""The informers that follow the one Pod informer of the single process."""

import asyncio

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.machinery.objects import Object
from cluster.scheduler.watches import is_unfinished
from cluster.single_process.mirror import Mirror
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.waiting import until


async def create(api: MemoryApi, name: str) -> Object:
    spec = {"containers": [{"name": "main", "image": "v1"}]}
    return await api.create(resources.PODS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})


async def test_mirror_follows_the_selected_objects_until_it_is_cancelled() -> None:
    api = MemoryApi()
    source = Informer(MemoryClient(api), resources.PODS)  # type: ignore[arg-type]
    mirror = Mirror(source, is_unfinished)
    seen: list[str] = []

    def note(event: str, pod: Object) -> None:
        seen.append(f"{event} {pod['metadata']['name']} {pod['status']['phase']}")

    mirror.add_handler(
        lambda pod: note("add", pod), lambda _, pod: note("update", pod), lambda pod: note("delete", pod)
    )
    await create(api, "listed")
    async with asyncio.TaskGroup() as tasks:
        following, watching = tasks.create_task(mirror.run()), tasks.create_task(source.run())
        await mirror.wait_synced()
        assert mirror.list()[0] is source.list()[0]

        await create(api, "watched")
        await api.delete(resources.PODS, "default", "watched")
        for phase in ("Running", "Succeeded"):
            pod = api.list(resources.PODS)[0]
            last = await api.update(resources.PODS, {**pod, "status": {**pod["status"], "phase": phase}}, "status")
        await until(lambda: mirror.last_version == last["metadata"]["resourceVersion"])
        assert [text for text in seen if text != "update watched Pending"] == [
            "add listed Pending", "add watched Pending", "delete watched Pending", "update listed Running",
            "delete listed Running",
        ]  # fmt: skip

        following.cancel()
        await asyncio.wait([following])
        await create(api, "later")
        await until(lambda: len(source) == 2)
        assert len(mirror) == 0
        watching.cancel()
