"""Volume usage is measured while Pods come and go."""

import asyncio

from cluster.kubelet.volumes.statistics import VolumeStatistics
from cluster.kubelet.volumes.volume import Volume


async def test_pods_and_volumes_may_change_during_a_measurement(tmp_path):
    pods = {"a": {"metadata": {"uid": "a"}}, "b": {"metadata": {"uid": "b"}}}
    volumes = {"first": Volume(tmp_path)}
    measuring = asyncio.create_task(VolumeStatistics(lambda _: volumes).of_pods(pod for pod in pods.values()))
    await asyncio.sleep(0)
    del pods["b"]
    volumes["second"] = Volume(tmp_path)
    assert [entry["name"] for entry in (await measuring)["a"]] == ["first"]
