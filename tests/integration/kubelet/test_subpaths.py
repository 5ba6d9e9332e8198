"""subPath mounts on a real containerd: files, directories, expressions and escape attempts."""

import asyncio
from pathlib import Path

from cluster.kubelet.pods.accessors import crash_key
from tests.integration.kubelet.node import NodeUnderTest, is_running, state, waits_for
from tests.waiting import until


async def test_directories_files_and_expressions_are_mounted(node: NodeUnderTest) -> None:
    await node.create(
        "subs",
        """
        volumes: [{name: v, emptyDir: {}}]
        initContainers:
        - name: fill
          command: [sh, -c, "mkdir -p /v/a/b; echo deep > /v/a/b/file; ln -s a/b /v/inside"]
          volumeMounts: [{name: v, mountPath: /v}]
        containers:
        - name: main
          command: [sleep, "1000"]
          env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          volumeMounts:
          - {name: v, mountPath: /dir, subPath: a/b}
          - {name: v, mountPath: /file, subPath: a/b/file, readOnly: true}
          - {name: v, mountPath: /link, subPath: inside}
          - {name: v, mountPath: /own, subPathExpr: made/$(NAME)}
        """,
    )
    await node.until("subs", is_running)
    assert await node.run("subs", ["cat", "/dir/file", "/file", "/link/file"]) == (0, "deep\n" * 3)
    assert (await node.run("subs", ["sh", "-c", "echo x > /file"]))[0] != 0
    assert (await node.run("subs", ["sh", "-c", "echo x > /own/x"]))[0] == 0
    pod_dir = node.kubelet.settings.pods_dir / (await node.get("subs"))["metadata"]["uid"]
    file = pod_dir / "volumes/kubernetes.io~empty-dir/v/made/subs/x"
    assert await asyncio.to_thread(file.read_text) == "x\n"
    await node.delete("subs", gracePeriodSeconds=0)
    await until(lambda: not pod_dir.exists(), "the removal of the Pod's directory")


async def test_a_link_out_of_the_volume_is_refused(node: NodeUnderTest) -> None:
    links = "ln -s / root; ln -s /etc etc; ln -s ../../../../../../../../../etc up; ln -s /etc/shadow file"
    fill = {
        "name": "fill",
        "command": ["sh", "-c", f"cd /v; {links}; mkdir a; ln -s / a/b"],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}],
    }
    sub_paths = {"root": "root", "below": "etc/cron.d", "relative": "up", "file": "file", "missing": "a/b/new/dir"}
    containers = [
        {"name": name, "volumeMounts": [{"name": "v", "mountPath": "/got", "subPath": sub_path}]}
        for name, sub_path in sub_paths.items()
    ]
    volumes = [{"name": "v", "emptyDir": {}}]
    await node.create("escape", {"volumes": volumes, "initContainers": [fill], "containers": containers})
    for name in sub_paths:
        pod = await node.until("escape", waits_for("CreateContainerConfigError", name))
        assert "leads out of its volume" in state(pod, name)["waiting"]["message"]
    assert not await asyncio.to_thread(Path("/new/dir").exists)
    await node.delete("escape", gracePeriodSeconds=0)


async def test_symlink_swapped_in_after_check_is_not_followed(node: NodeUnderTest) -> None:
    """One container repeatedly replaces the directory with a symlink while another restarts."""
    await node.create(
        "race",
        """
        volumes: [{name: v, emptyDir: {}}]
        containers:
        - name: swap
          command:
          - sh
          - -c
          - "mkdir -p /v/d; while :; do mv /v/d /v/e; ln -s / /v/d; rm /v/d; mv /v/e /v/d; done"
          volumeMounts: [{name: v, mountPath: /v}]
        - name: main
          command: [sh, -c, "ls /got/containerd.log /got/root /got/proc 2>/dev/null && touch /v/escaped; exit 1"]
          volumeMounts: [{name: v, mountPath: /got, subPath: d}, {name: v, mountPath: /v}]
        """,
    )
    worker, starts = None, 0
    for _ in range(450):
        await asyncio.sleep(0.2)
        if worker is None:
            worker = next(iter(node.kubelet.workers.values()), None)
            continue
        run = worker.observed.latest("main")
        starts = run.attempt if run is not None else 0
        if starts > 5:
            break
        # Disable backoff, so that more restarts can hit the race.
        worker._backoff.forget(crash_key(worker.pod["spec"]["containers"][1]))
        worker._retry_at.clear()
        worker.wake()
    assert starts > 5
    # `ls /v` would fail if an entry were renamed while it runs.
    assert await node.run("race", ["sh", "-c", "test -d /v && test ! -e /v/escaped"], "swap") == (0, "")
    await node.delete("race", gracePeriodSeconds=0)
