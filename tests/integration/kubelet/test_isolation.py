"""Pods that leave difficult files or exceed a limit, beside a Pod that must keep working, on a real containerd."""

import dataclasses

from tests.integration.kubelet.node import NodeUnderTest, is_running, state, waits_for
from tests.waiting import until

LEAVES_FILES = r"""
restartPolicy: Never
volumes: [{name: v, emptyDir: {}}, {name: unused, secret: {secretName: missing}}]
initContainers:
- name: fill
  command:
  - sh
  - -ec
  - |
    cd /v; mkfifo fifo
    name=$(printf 'a\377\013b'); mkdir "$name"; ln -s "$name" odd
    p=d; i=0; while [ $i -lt 1100 ]; do p=$p/d; i=$$((i+1)); done; mkdir -p $p
  volumeMounts: [{name: v, mountPath: /v}]
containers:
- name: main
  command: ["true"]
  terminationMessagePath: /last
  volumeMounts: [{name: v, mountPath: /last, subPath: fifo}, {name: v, mountPath: /odd, subPath: odd}]
"""


async def test_difficult_pods_end_or_fail_alone(node: NodeUnderTest) -> None:
    doubling = [{"name": "A0", "value": "x"}, *({"name": f"A{n + 1}", "value": f"$(A{n})$(A{n})"} for n in range(28))]
    files = await node.create("files", LEAVES_FILES)
    await node.create("doubling", {"containers": [{"name": "main", "command": ["true"], "env": doubling}]})
    await node.until("files", lambda pod: pod["status"]["phase"] == "Succeeded")
    waiting = await node.until("doubling", waits_for("CreateContainerConfigError"))
    assert "exceeds the limit of 6 MiB" in state(waiting)["waiting"]["message"]
    directory = node.kubelet.settings.pods_dir / files["metadata"]["uid"]
    await until(lambda: not directory.exists(), "the removal of the Pod's volumes")


async def test_pids_limit_and_default_seccomp_profile(node: NodeUnderTest) -> None:
    context = node.kubelet.node
    context.settings = dataclasses.replace(context.settings, pod_pids_limit=77, seccomp_default=True)
    await node.create("limited", 'containers: [{name: main, command: [sleep, "1000"]}]')
    pod = await node.until("limited", is_running)
    cgroups = context.cgroups
    hierarchy = cgroups.mount if cgroups.version == 2 else cgroups.mount / "pids"
    assert (hierarchy / cgroups.place_of(pod) / "pids.max").read_text() == "77\n"
    assert "Seccomp:\t2" in (await node.run("limited", ["cat", "/proc/1/status"]))[1]
