"""
Use a cluster with any version of the official Python client, and print what happened as JSON.

It runs in an environment that has only that client: `python official_client.py KUBECONFIG NAMESPACE IMAGE`.
"""

import json
import sys
import time

import kubernetes
from kubernetes import client, config, dynamic, watch
from kubernetes.stream import portforward, stream

SECONDS = 120
ECHO = 'echo started; while read line; do echo "heard $line"; done'


def start_pod(core, namespace, name, image):
    """Create a Pod with a web server and a shell that echoes its input. Return the types of its watch events."""
    containers = [
        client.V1Container(name="web", image=image),
        client.V1Container(name="echo", image=image, command=["sh", "-c", ECHO], stdin=True),
    ]
    spec = client.V1PodSpec(containers=containers, termination_grace_period_seconds=0)
    core.create_namespaced_pod(namespace, client.V1Pod(metadata=client.V1ObjectMeta(name=name), spec=spec))
    selector, types = f"metadata.name={name}", []
    watcher = watch.Watch()
    for event in watcher.stream(core.list_namespaced_pod, namespace, field_selector=selector, timeout_seconds=SECONDS):
        types.append(event["type"])
        statuses = event["object"].status.container_statuses or []
        if statuses and all(status.ready for status in statuses):
            return types
    raise TimeoutError(f"the Pod {name} did not become ready")


def lists(core, namespace, name):
    options = {"field_selector": f"metadata.name={name}", "_request_timeout": SECONDS}
    results = (
        core.list_pod_for_all_namespaces(watch=False, **options),
        core.list_namespaced_pod(namespace, watch=False, allow_watch_bookmarks=False, limit=5, **options),
        core.list_namespaced_pod("", **options),
    )
    return [[pod.metadata.name for pod in result.items] for result in results]


def execute(core, namespace, name):
    command = ["sh", "-c", "read line; echo heard $line; echo aside >&2; exit 7"]
    session = stream(
        core.connect_get_namespaced_pod_exec, name, namespace, container="web", command=command, stdin=True,
        stdout=True, stderr=True, tty=False, _preload_content=False,
    )  # fmt: skip
    session.write_stdin("exec\n")
    session.run_forever(timeout=SECONDS)
    return [session.read_stdout(), session.read_stderr(), session.returncode]


def attach(core, namespace, name):
    session = stream(
        core.connect_get_namespaced_pod_attach, name, namespace, container="echo", stdin=True, stdout=True,
        stderr=False, tty=False, _preload_content=False,
    )  # fmt: skip
    deadline, line = time.monotonic() + SECONDS, None
    while not line and time.monotonic() < deadline:  # the runtime attaches the output only after the input
        session.write_stdin("attach\n")
        line = session.readline_stdout(timeout=1)
    session.close()
    return line


def logs(core, namespace, name):
    followed = next(watch.Watch().stream(core.read_namespaced_pod_log, name, namespace, container="echo"))
    response = core.read_namespaced_pod_log(
        name, namespace, container="echo", follow=False, previous=False, timestamps=False, _preload_content=False,
        _request_timeout=SECONDS,
    )  # fmt: skip
    return [followed, response.read().decode().splitlines()[0]]


def forward(core, namespace, name):
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:  # until the web server listens
        forwarder = portforward(core.connect_get_namespaced_pod_portforward, name, namespace, ports="80")
        connection = forwarder.socket(80)
        connection.settimeout(SECONDS)
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        response = connection.recv(4096)
        connection.close()
        if response:
            return response.split()[1].decode()
    raise TimeoutError("the forwarded port did not respond")


def patch(core, namespace, name):
    core.patch_namespaced_pod(name, namespace, {"metadata": {"labels": {"merged": "yes"}}})
    steps = [{"op": "add", "path": "/metadata/labels/added", "value": "yes"}]
    return core.patch_namespaced_pod(name, namespace, steps).metadata.labels


def apply(api, namespace, name, cache_file):
    maps = dynamic.DynamicClient(api, cache_file=cache_file).resources.get(api_version="v1", kind="ConfigMap")

    def as_manager(manager, *, force):
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"owner": manager}}
        try:
            applied = maps.server_side_apply(
                body=body, namespace=namespace, field_manager=manager, force_conflicts=force
            )
        except dynamic.exceptions.ConflictError:
            return "conflict"
        return applied.data.owner

    results = [as_manager("first", force=False), as_manager("second", force=False), as_manager("second", force=True)]
    event = next(maps.watch(namespace=namespace, field_selector=f"metadata.name={name}", timeout=SECONDS))
    return [*results, event["type"], maps.delete(name=name, namespace=namespace).status]


def main(kubeconfig, namespace, image):
    major = kubernetes.__version__.partition(".")[0]
    name = f"client-{major}"
    config.load_kube_config(kubeconfig)
    core = client.CoreV1Api()
    results = {"major": int(major), "first event": start_pod(core, namespace, name, image)[0]}
    for use in (lists, logs, execute, attach, forward, patch):
        results[use.__name__] = use(core, namespace, name)
    results["apply"] = apply(client.ApiClient(), namespace, name, "discovery.json")
    core.delete_namespaced_pod(name, namespace, grace_period_seconds=0, orphan_dependents=False)
    print(json.dumps(results))


if __name__ == "__main__":
    main(*sys.argv[1:])
