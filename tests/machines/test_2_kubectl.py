"""Common kubectl commands against a real cluster, with kubectl 1.37 and Debian's 1.32."""

import pathlib
import subprocess
import time

import pytest

from tests.machines.conftest import WEB, Operator, pod_names
from tests.waiting import TIMEOUT, eventually

MANIFEST = """
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {color: blue}
---
apiVersion: v1
kind: Service
metadata: {name: declared}
spec:
  selector: {app: declared}
  ports: [{port: 80}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: declared}
spec:
  replicas: 2
  selector: {matchLabels: {app: declared}}
  template:
    metadata: {labels: {app: declared}}
    spec:
      containers:
        - name: web
          image: hanse.local/web:1
          envFrom: [{configMapRef: {name: settings}}]
"""


@pytest.fixture(scope="module")
def web(person: Operator, namespace: str) -> str:
    """A Deployment with five running replicas."""
    person.kubectl("create", "deployment", "web", f"--image={WEB}", "--replicas=5", "--port=80", "-n", namespace)
    person.kubectl("rollout", "status", "deployment/web", "-n", namespace, "--timeout=90s")
    return "web"


def test_a_deployment_of_five_spreads_over_nodes(person: Operator, namespace: str, web: str) -> None:
    table = person.kubectl("get", "pods", "-o", "wide", "-n", namespace).splitlines()

    assert table[0].split()[:7] == ["NAME", "READY", "STATUS", "RESTARTS", "AGE", "IP", "NODE"]
    assert len({line.split()[6] for line in table[1:]}) >= 2
    assert all(line.split()[2] == "Running" for line in table[1:])


def test_describe_shows_pod_events(person: Operator, namespace: str, web: str) -> None:
    describe = ("describe", "pod", pod_names(person, namespace)[0], "-n", namespace)

    # Events are written in the background, and may follow the Pod's status.
    for message in ("Successfully assigned", "Container started"):
        eventually(lambda message=message: message in person.kubectl(*describe), message)


def test_watch_shows_a_change_when_it_happens(person: Operator, namespace: str) -> None:
    argv = [person.kubectl_binary, f"--kubeconfig={person.kubeconfig}", "get", "configmaps", "-w", "-n", namespace]
    watching = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env={"HOME": str(person.home)})
    try:
        assert watching.stdout is not None
        person.kubectl("create", "configmap", "seen", "--from-literal=a=b", "-n", namespace)
        deadline = time.monotonic() + TIMEOUT
        for line in watching.stdout:
            if line.startswith("seen"):
                break
            assert time.monotonic() < deadline
    finally:
        watching.terminate()
        watching.wait()
        watching.stdout.close()  # type: ignore[union-attr]


def test_logs_can_be_followed(person: Operator, namespace: str) -> None:
    script = "for i in 1 2 3 4 5; do echo line $i; sleep 0.3; done"
    person.kubectl("run", "talker", f"--image={WEB}", "--restart=Never", "-n", namespace,
                   "--command", "--", "sh", "-c", script)  # fmt: skip
    eventually(lambda: person.get("pod", "talker", "-n", namespace)["status"]["phase"] != "Pending", "talker runs")

    text = person.kubectl("logs", "-f", "talker", "-n", namespace)

    assert text.splitlines() == [f"line {i}" for i in range(1, 6)]


def test_exec_passes_output_input_and_the_exit_code(person: Operator, namespace: str, web: str) -> None:
    pod = pod_names(person, namespace)[0]

    assert person.kubectl("exec", pod, "-n", namespace, "--", "hostname").strip() == pod
    assert person.kubectl("exec", "-i", pod, "-n", namespace, "--", "cat", stdin="through\n") == "through\n"
    failed = person.try_kubectl("exec", pod, "-n", namespace, "--", "sh", "-c", "exit 7")
    assert failed.code == 7


def test_exec_gives_a_terminal(person: Operator, namespace: str, web: str) -> None:
    pod = pod_names(person, namespace)[0]
    argv = f"{person.kubectl_binary} --kubeconfig={person.kubeconfig} exec -it {pod} -n {namespace} -- tty"

    done = subprocess.run(
        ["script", "-qec", argv, "/dev/null"], capture_output=True, text=True, timeout=60, check=False
    )

    assert "/dev/pts/" in done.stdout, done.stdout + done.stderr


def test_service_is_reachable_by_name_from_a_pod(person: Operator, namespace: str, web: str) -> None:
    person.kubectl("expose", "deployment", "web", "--port=80", "-n", namespace)
    pods = pod_names(person, namespace)
    curl = ("exec", pods[0], "-n", namespace, "--", "curl", "-sS", "http://web")

    eventually(lambda: person.try_kubectl(*curl, "--max-time", "3").code == 0, "the service answers")
    responses = {person.kubectl(*curl, "--max-time", "30").splitlines()[0] for _ in range(12)}
    assert responses <= {f"hello from {pod}" for pod in pods}
    assert len(responses) >= 2, "requests are spread over Pods"


def test_scale_up_and_down(person: Operator, namespace: str, web: str) -> None:
    for replicas in (2, 5):
        person.kubectl("scale", "deployment/web", f"--replicas={replicas}", "-n", namespace)
        person.kubectl("rollout", "status", "deployment/web", "-n", namespace, "--timeout=60s")
        eventually(lambda n=replicas: len(pod_names(person, namespace)) == n, f"{replicas} pods", timeout=60)  # type: ignore[misc]


def test_rollout_and_undo(person: Operator, namespace: str, web: str) -> None:
    person.kubectl("set", "image", "deployment/web", "web=hanse.local/absent:9", "-n", namespace)
    stuck = person.try_kubectl("rollout", "status", "deployment/web", "-n", namespace, "--timeout=5s")
    assert stuck.code != 0

    person.kubectl("rollout", "undo", "deployment/web", "-n", namespace)
    person.kubectl("rollout", "status", "deployment/web", "-n", namespace, "--timeout=90s")

    image = person.get("deployment", "web", "-n", namespace)["spec"]["template"]["spec"]["containers"][0]["image"]
    assert image == WEB
    assert "REVISION" in person.kubectl("rollout", "history", "deployment/web", "-n", namespace)


def test_multi_document_file_is_applied_diffed_and_deleted(
    person: Operator, namespace: str, tmp_path: pathlib.Path
) -> None:
    file = tmp_path / "app.yaml"
    file.write_text(MANIFEST)
    person.kubectl("apply", "-f", str(file), "-n", namespace)
    person.kubectl("rollout", "status", "deployment/declared", "-n", namespace, "--timeout=60s")
    assert person.try_kubectl("diff", "-f", str(file), "-n", namespace).code == 0

    file.write_text(MANIFEST.replace("blue", "green").replace("replicas: 2", "replicas: 3"))
    differs = person.try_kubectl("diff", "-f", str(file), "-n", namespace)
    assert (differs.code, "+  color: green" in differs.out) == (1, True), differs.out + differs.err
    person.kubectl("apply", "-f", str(file), "-n", namespace)
    assert person.get("configmap", "settings", "-n", namespace)["data"] == {"color": "green"}

    person.kubectl("delete", "-f", str(file), "-n", namespace, timeout=90)
    assert person.try_kubectl("get", "deployment", "declared", "-n", namespace).code == 1


def test_drain_and_uncordon(person: Operator, namespace: str, web: str) -> None:
    pods = person.get("pods", "-n", namespace, "-l", "app=web")["items"]
    node = pods[0]["spec"]["nodeName"]
    try:
        person.kubectl("cordon", node)
        assert "SchedulingDisabled" in person.kubectl("get", "node", node)
        person.kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=90s",
                       timeout=120)  # fmt: skip
        person.kubectl("rollout", "status", "deployment/web", "-n", namespace, "--timeout=60s")
        after = person.get("pods", "-n", namespace, "-l", "app=web", "--field-selector", f"spec.nodeName={node}")[
            "items"
        ]
        assert [p for p in after if "deletionTimestamp" not in p["metadata"]] == []
    finally:
        person.kubectl("uncordon", node)
