"""The kubelet's notification of a starting Pod reaches kube-proxy even when one of them is slow."""

import asyncio

from cluster.kube_proxy.network_policy.pod_starts import listening
from cluster.kubelet.network import pod_starts
from cluster.process.service import run_service

POD = {"metadata": {"namespace": "shop", "name": "web"}}


def test_kube_proxy_gets_the_pod_after_the_kubelet_stopped_waiting(tmp_path_factory, monkeypatch, caplog) -> None:
    path = tmp_path_factory.mktemp("socket") / "s"
    monkeypatch.setattr(pod_starts, "TIMEOUT", 0)

    async def play() -> None:
        received, responding = asyncio.Queue(), asyncio.Event()

        async def started(pod) -> None:
            received.put_nowait((pod, asyncio.current_task()))
            await responding.wait()

        async with listening(path, started):
            await pod_starts.announce(str(path), POD, "10.244.0.5")
            pod, handler = await received.get()
            responding.set()
            await handler
        assert pod["status"]["podIP"] == "10.244.0.5"

    run_service(play())
    assert [record.name for record in caplog.records] == [pod_starts.log.name]
