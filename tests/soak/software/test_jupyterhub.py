"""JupyterHub with KubeSpawner starts and stops a user's server, which is reached through the proxy."""

import functools
import json
import secrets

import pytest

from tests.machines.applications import SLOW, application
from tests.soak.software.images import HERE, JUPYTERHUB
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)
TOKEN = secrets.token_hex()
USER = "/hub/api/users/alice"
NOTE = "/user/alice/api/contents/note.txt"
SERVERS = "component=singleuser-server"


@pytest.fixture
def jupyterhub(cluster):
    with application(cluster, "jupyterhub") as installed:
        values = {"IMAGE": JUPYTERHUB.load(cluster), "API_TOKEN": TOKEN, "PROXY_TOKEN": secrets.token_hex()}
        installed.apply((HERE / "jupyterhub.yaml").read_text(), **values)
        installed.wait_for_rollout("deployment/proxy", "deployment/hub")
        yield installed


def start_server(request):
    """Return the messages that the user sees while the server starts."""
    assert request("POST", f"{USER}/server").status == 202
    stream = request("GET", f"{USER}/server/progress").text
    progress = [json.loads(line.removeprefix("data:")) for line in stream.splitlines() if line.startswith("data:")]
    assert progress[-1].get("ready"), progress
    return "\n".join(entry["message"] for entry in progress)


def stop_server(jupyterhub, request):
    assert request("DELETE", f"{USER}/server").status in (202, 204)
    eventually(lambda: not request("GET", USER).json()["servers"], "the hub reports no server", timeout=SLOW)
    assert not jupyterhub.pods(SERVERS)


def test_a_users_server_starts_stops_and_keeps_its_files(jupyterhub):
    request = functools.partial(jupyterhub.node_port("proxy").request, headers={"Authorization": f"token {TOKEN}"})
    eventually(lambda: request("GET", "/hub/api/users").status == 200, "the proxy reaches the hub", timeout=SLOW)
    assert request("POST", USER).status == 201

    # KubeSpawner takes these messages from the Pod's Events.
    messages = start_server(request)
    assert f"[Normal] Successfully assigned {jupyterhub.namespace}/jupyter-alice" in messages
    assert "[Normal] Container started" in messages
    assert request("PUT", NOTE, {"type": "file", "format": "text", "content": "kept"}).status == 201
    stop_server(jupyterhub, request)

    start_server(request)
    assert request("GET", NOTE).json()["content"] == "kept"
    stop_server(jupyterhub, request)

    assert request("DELETE", USER).status == 204
    eventually(lambda: not jupyterhub.get("pvc")["items"], "the user's claim is deleted", timeout=SLOW)
    assert jupyterhub.log_lines("deployment/hub", r"^\[[EC] ") == []
