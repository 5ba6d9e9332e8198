"""What the Event recorder logs when a real API server rejects an Event."""

import asyncio
import logging

from cluster.api.resources import NAMESPACES
from cluster.client.events import EventRecorder
from cluster.client.rest import ApiClient
from cluster.single_process.control_plane import Settings, running
from tests.waiting import cancel_and_wait, until


async def test_an_event_in_a_terminating_namespace_causes_no_warning(caplog):
    def rejections():
        return [record.levelname for record in caplog.records if "about {'kind': 'Pod'" in record.getMessage()]

    caplog.set_level(logging.DEBUG, "cluster.client.events")
    async with running(Settings(secure_port=0)) as plane, ApiClient.from_kubeconfig(plane.kubeconfig) as client:
        await client.create(NAMESPACES, {"metadata": {"name": "deleted", "finalizers": ["example.test/keep"]}})
        await client.delete(NAMESPACES, "deleted")
        recorder = EventRecorder(client, "kubelet")
        for namespace in ("deleted", "missing"):
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": namespace, "name": "web"}}
            recorder.record(pod, "Normal", "Killing", "Stopping container web")
        sending = asyncio.create_task(recorder.run())
        await until(lambda: len(rejections()) == 2, "both Events are rejected")
        await cancel_and_wait(sending)
    assert rejections() == ["DEBUG", "WARNING"]
