"""Python clients use a running Pod, each with its own WebSocket implementation and its own spelling of options."""

import json
import pathlib
import uuid
from collections.abc import AsyncIterator, Iterator
from typing import Any

import kr8s
import lightkube
import pytest
from kr8s.asyncio import objects
from kubernetes import client, config
from kubernetes.stream import stream
from lightkube.resources.core_v1 import Pod

from tests.long_runs import long_run
from tests.machines.conftest import WEB, Operator
from tests.packages import call, installed

# kr8s warns of servers newer than those it was tested with.
pytestmark = pytest.mark.filterwarnings("ignore:Kubernetes version .* is not supported:UserWarning")
ECHO = ["sh", "-c", "read line; echo heard $line; echo aside >&2; exit 7"]
CLIENTS = pathlib.Path(__file__).with_name("clients")
USUAL_MAJOR = 35
"""This version of the official client capitalizes the booleans in a query."""
MAJORS = [major if major == USUAL_MAJOR else pytest.param(major, marks=long_run) for major in range(28, 38)]


@pytest.fixture(scope="module")
def place(cluster: Operator) -> Iterator[str]:
    """A namespace with a Pod `web` that serves HTTP."""
    name = f"python-{uuid.uuid4().hex[:6]}"
    cluster.create_namespace(name)
    cluster.kubectl("run", "web", f"--image={WEB}", "--port=80", "-n", name)
    cluster.kubectl("wait", "--for=condition=Ready", "pod/web", "-n", name, "--timeout=60s")
    yield name
    cluster.kubectl("delete", "namespace", name, "--wait=false")


@pytest.fixture
async def api(cluster: Operator) -> AsyncIterator[Any]:
    kr8s_api = await kr8s.asyncio.api(kubeconfig=str(cluster.kubeconfig))
    yield kr8s_api
    await kr8s_api._session.aclose()


def test_the_official_client_runs_programs(cluster: Operator, place: str) -> None:
    with config.new_client_from_config(str(cluster.kubeconfig)) as api_client:
        core = client.CoreV1Api(api_client)
        session = stream(
            core.connect_get_namespaced_pod_exec, "web", place, command=ECHO, stdin=True, stdout=True, stderr=True,
            tty=False, _preload_content=False,
        )  # fmt: skip
        session.write_stdin("you\n")
        session.run_forever(timeout=20)
        session.sock.shutdown()  # the client's own `close` leaves it open once the server has ended the stream

        assert (session.read_stdout(), session.read_stderr()) == ("heard you\n", "aside\n")
        assert session.returncode == 7


@pytest.mark.timeout(600)
@pytest.mark.parametrize("major", MAJORS)
def test_each_version_of_the_official_client(cluster: Operator, place: str, tmp_path: pathlib.Path, major: int) -> None:
    python = installed(tmp_path / "environment", f"kubernetes=={major}.*") / "python"

    output = call(python, "-I", CLIENTS / "official_client.py", cluster.kubeconfig, place, WEB, cwd=tmp_path)

    assert json.loads(output) == {
        "major": major,
        "first event": "ADDED",
        "lists": [[f"client-{major}"]] * 3,
        "logs": ["started", "started"],
        "execute": ["heard exec\n", "aside\n", 7],
        "attach": "heard attach",
        "forward": "200",
        "patch": {"merged": "yes", "added": "yes"},
        "apply": ["first", "conflict", "second", "ADDED", "Success"],
    }


@long_run
@pytest.mark.timeout(1200)
def test_ansibles_kubernetes_modules(cluster: Operator, place: str, tmp_path: pathlib.Path) -> None:
    programs = installed(tmp_path / "environment", "ansible", f"kubernetes=={USUAL_MAJOR}.*")
    variables = {
        "ansible_python_interpreter": str(programs / "python"),
        "kubeconfig": str(cluster.kubeconfig),
        "space": place,
        "image": WEB,
        "folder": str(tmp_path),
    }
    playbook = CLIENTS / "kubernetes_core.yaml"

    output = call(programs / "ansible-playbook", playbook, "-e", json.dumps(variables), cwd=tmp_path, timeout=900)

    assert "All assertions passed" in output


def test_lightkube_runs_programs(cluster: Operator, place: str) -> None:
    with lightkube.Client(config=lightkube.KubeConfig.from_file(str(cluster.kubeconfig))) as api_client:
        done = api_client.exec("web", namespace=place, command=ECHO, stdin="you\n", stdout=True, stderr=True)
        assert (done.stdout, done.stderr, done.exit_code) == ("heard you\n", "aside\n", 7)
        assert api_client.get(Pod, "web", namespace=place).status.phase == "Running"


async def test_kr8s_runs_programs(api: Any, place: str) -> None:
    pod = await objects.Pod.get("web", namespace=place, api=api)
    done = await pod.exec(["hostname"])
    assert (done.stdout, done.returncode) == (b"web\n", 0)
