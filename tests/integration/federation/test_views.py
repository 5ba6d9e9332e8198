"""Pods, Nodes and Events of two real members in the federation API, including when a third is unreachable."""

import base64
import http.server
import json
import socket
import ssl
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import pytest

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.tls import TlsFiles
from cluster.single_process.identity import ensure_identity
from cluster.testing import control_plane
from tests.integration.federation.processes import NEEDS_KUBECTL, Endpoint, federation_apiserver
from tests.integration.federation.views import LABEL, POD, Federated, wait_for_account
from tests.waiting import TIMEOUT, eventually

pytestmark = NEEDS_KUBECTL


@pytest.fixture(scope="module")
def federated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federated]:
    home = tmp_path_factory.mktemp("views")
    with (
        control_plane(hollow_nodes=1) as east,
        control_plane(hollow_nodes=1) as west,
        federation_apiserver(home / "federation") as api,
    ):
        planes = {"east": east, "west": west}
        members = {name: Endpoint(home, plane.url, plane.kubeconfig) for name, plane in planes.items()}
        found = Federated(api, members)
        for name, plane in planes.items():
            found.join(name, plane)
        for name, member in members.items():
            for pod in ("same", f"only-{name}"):
                wait_for_account(member)
                member.did("create", "-f", "-", stdin=json.dumps({**POD, "metadata": {**POD["metadata"], "name": pod}}))
        for member in members.values():
            member.did("wait", "--for=condition=Ready", "pod", "--all", f"--timeout={TIMEOUT:g}s")
        yield found


@pytest.fixture
def black_hole(federated: Federated) -> Iterator[str]:
    """A member that is not Ready, accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        held: list[socket.socket] = []

        def take() -> None:
            while True:
                try:
                    held.append(listener.accept()[0])
                except OSError:
                    return

        thread = threading.Thread(target=take, daemon=True)
        thread.start()
        federated.join("hole", f"https://127.0.0.1:{listener.getsockname()[1]}")
        not_ready = json.dumps({"status": {"conditions": [{"type": "Ready", "status": "False"}]}})
        federated.api.did("patch", "cluster", "hole", "--subresource=status", "--type=merge", "-p", not_ready)
        try:
            yield "hole"
        finally:
            federated.api.did("delete", "cluster", "hole")
            listener.shutdown(socket.SHUT_RDWR)
            for one in held:
                one.close()
            thread.join(5)


@pytest.fixture
def kubelet(federated: Federated, tmp_path: Path) -> Iterator[list[tuple[str, str]]]:
    """A node in east whose kubelet serves only logs. Yields its requests as (path, Authorization)."""
    asked: list[tuple[str, str]] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:  # the base class requires this name
            asked.append((self.path, self.headers.get("Authorization", "")))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"line of east\n")

        def log_message(self, *_: Any) -> None:
            pass

    identity = ensure_identity(tmp_path, addresses=("127.0.0.1",), service_address="10.96.0.1", temporary=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity.certificate, identity.key)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    east = federated.members["east"]
    east.did("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "real"}}))
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": server.server_port}},
    }
    east.did("patch", "node", "real", "--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))
    spec = {**POD["spec"], "nodeName": "real"}
    for member in federated.members.values():
        metadata = {"name": "logged", "labels": {"app": "logged"}}
        member.did("create", "-f", "-", stdin=json.dumps({**POD, "metadata": metadata, "spec": spec}))
    try:
        yield asked
    finally:
        for member in federated.members.values():
            member.did("delete", "pod", "logged", "--force", "--grace-period=0")
        east.did("delete", "node", "real")
        server.shutdown()
        thread.join()
        server.server_close()


def items(text: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(text)["items"]
    return found


def places(text: str) -> list[tuple[str, str]]:
    return sorted((one["metadata"]["labels"][LABEL], one["metadata"]["name"]) for one in items(text))


def watched(api: Endpoint, path: str, count: int) -> list[dict[str, Any]]:
    """Repeat a short watch until it returns at least `count` events before its timeout, and return them."""

    def events() -> list[dict[str, Any]]:
        found = [json.loads(line) for line in api.did("get", "--raw", path).splitlines()]
        return found if len(found) >= count else []

    enough: list[dict[str, Any]] = eventually(events, f"{count} events from {path}")
    return enough


def open_watch(api: Endpoint, path: str) -> IO[bytes]:
    """Return the response once the server has started the watch."""
    login = load_kubeconfig(api.kubeconfig)
    request = urllib.request.Request(api.url + path, headers={"Authorization": f"Bearer {login.token}"})
    response: IO[bytes] = urllib.request.urlopen(request, timeout=TIMEOUT, context=TlsFiles(login).context())
    return response


ALL = [("east", "only-east"), ("east", "same"), ("west", "only-west"), ("west", "same")]


def test_pods_of_all_members_form_one_list_with_a_cluster_column(federated: Federated) -> None:
    rows = [row.split() for row in federated.api.did("get", "pods").splitlines()]
    assert rows[0][:4] == ["NAME", "CLUSTER", "READY", "STATUS"]
    assert sorted((row[1], row[0]) for row in rows[1:]) == ALL
    assert places(federated.api.did("get", "pods", "-o", "json")) == ALL
    assert "east-" not in federated.api.did("get", "nodes", "-o", "name")
    assert len(federated.api.did("get", "nodes", "-L", LABEL).splitlines()) == 3


def test_label_or_parameter_selects_the_member(federated: Federated) -> None:
    east = federated.api.did("get", "pods", "-l", f"{LABEL}=east,app=web", "-o", "json")
    assert places(east) == ALL[:2]
    assert places(federated.api.did("get", "pods", "-l", f"{LABEL}!=east", "-o", "json")) == ALL[2:]
    raw = "/api/v1/namespaces/default/pods?cluster=west"
    assert places(federated.api.did("get", "--raw", raw)) == ALL[2:]
    assert "No resources" in federated.api.kubectl("get", "pods", "-l", f"{LABEL}=north").stderr
    unknown = federated.api.kubectl("get", "--raw", raw.replace("west", "north"))
    assert 'clusters.federation "north" not found' in unknown.stderr


def test_unique_name_is_enough_and_ambiguous_name_needs_a_cluster_prefix(federated: Federated) -> None:
    assert federated.api.did("get", "pod", "only-west").splitlines()[1].split()[:2] == ["only-west", "west"]
    rejected = federated.api.kubectl("get", "pod", "same")
    assert "is in several clusters: east, west; specify one, as in east:same" in rejected.stderr
    assert "several clusters" in federated.api.kubectl("logs", "same").stderr
    found = json.loads(federated.api.did("get", "pod", "west:same", "-o", "json"))
    assert found["metadata"]["labels"][LABEL] == "west"
    assert found["metadata"]["name"] == "west:same"
    foreign = json.loads(federated.members["west"].did("get", "pod", "same", "-o", "json"))
    assert found["metadata"]["uid"] == foreign["metadata"]["uid"]
    missing = federated.api.kubectl("get", "pod", "nowhere")
    assert 'pods "nowhere" not found' in missing.stderr


def test_streams_are_forwarded_to_the_member_and_return_its_response(federated: Federated) -> None:
    # Hollow nodes have no kubelet, so the member's own error must come back.
    foreign = federated.members["east"].kubectl("logs", "only-east")
    own = federated.api.kubectl("logs", "only-east")
    assert (own.returncode, own.stderr.split(":")[0]) == (foreign.returncode, foreign.stderr.split(":")[0])
    session = federated.api.kubectl("exec", "east:same", "--", "true")
    assert session.returncode != 0
    assert "several" not in session.stderr


def test_logs_come_from_the_node_of_the_named_member(federated: Federated, kubelet: list[tuple[str, str]]) -> None:
    assert federated.api.did("logs", "east:logged", "--tail=5") == "line of east\n"
    [(path, authorization)] = [requested for requested in kubelet if requested[0].startswith("/containerLogs/")]
    assert path.startswith("/containerLogs/default/logged/main?")
    assert "tailLines=5" in path
    assert authorization == ""  # no token was forwarded
    rejected = federated.api.kubectl("logs", "west:logged")
    assert 'nodes "real" not found' in rejected.stderr


def test_pagination_covers_every_member_and_terminates(federated: Federated) -> None:
    path = "/api/v1/pods?limit=2"
    first = json.loads(federated.api.did("get", "--raw", path))
    assert [one["metadata"]["labels"][LABEL] for one in first["items"]] == ["east", "west"]
    second = json.loads(federated.api.did("get", "--raw", f"{path}&continue={first['metadata']['continue']}"))
    assert len(second["items"]) == 2
    assert "continue" not in second["metadata"]
    one = json.loads(federated.api.did("get", "--raw", "/api/v1/pods?limit=1"))
    assert len(one["items"]) == 1
    assert len(federated.api.did("get", "pods", "--chunk-size=1", "-o", "name").split()) == 4
    assert "invalid continue token" in federated.api.kubectl("get", "--raw", f"{path}&continue=nonsense").stderr


def test_views_are_read_only(federated: Federated) -> None:
    for arguments in (
        ("delete", "pod", "only-east"),
        ("label", "pod", "only-east", "a=b"),
        ("delete", "node", "--all"),
    ):
        rejected = federated.api.kubectl(*arguments)
        assert "a view of its member clusters" in rejected.stderr, arguments
    verbs = federated.api.did("api-resources", "-o", "wide")
    line = next(line for line in verbs.splitlines() if line.startswith("pods "))
    assert "get,list,watch" in line
    assert "delete" not in line


def test_unreachable_member_gives_a_partial_result_and_a_warning(federated: Federated, black_hole: str) -> None:
    response = federated.api.kubectl("get", "pods", "-o", "json")
    assert places(response.stdout) == ALL
    assert f"cluster {black_hole} is omitted: it did not respond in time" in response.stderr
    found = federated.api.kubectl("get", "pod", "only-east")
    assert found.returncode == 0
    assert "hole is omitted" in found.stderr
    unsure = federated.api.kubectl("get", "pod", "nowhere")
    assert "was not found in any reachable cluster" in unsure.stderr


def test_member_with_missing_credentials_or_file_references_is_reported(federated: Federated) -> None:
    federated.join("bare", "https://127.0.0.1:1")
    text = json.dumps(
        {
            "current-context": "m",
            "contexts": [{"name": "m", "context": {"cluster": "m", "user": "m"}}],
            "clusters": [{"name": "m", "cluster": {"server": "https://127.0.0.1:1"}}],
            "users": [{"name": "m", "user": {"tokenFile": "/etc/hostname"}}],
        }
    )
    for data, message in (
        ({"kubeconfig": base64.b64encode(text.encode()).decode()}, "references files, which is not allowed"),
        ({"other": ""}, "has neither `kubeconfig` nor `token`"),
    ):
        federated.api.did(
            "patch",
            "secret",
            "bare",
            "-n",
            "federation-system",
            "--type=json",
            "-p",
            json.dumps([{"op": "replace", "path": "/data", "value": data}]),
        )
        response = federated.api.kubectl("get", "pods", "-o", "json")
        assert message in response.stderr
        assert places(response.stdout) == ALL
    federated.api.did("delete", "cluster", "bare")


def test_watch_merges_events_from_all_members(federated: Federated) -> None:
    listed = json.loads(federated.api.did("get", "--raw", "/api/v1/namespaces/default/configmaps?limit=1"))
    assert listed["kind"] == "ConfigMapList"  # a resource template, so members are not queried
    pods = json.loads(federated.api.did("get", "--raw", "/api/v1/namespaces/default/pods"))
    version = pods["metadata"]["resourceVersion"]
    for name, member in federated.members.items():
        member.did("label", "pod", f"only-{name}", "seen=yes", "--overwrite")
    path = f"/api/v1/namespaces/default/pods?watch=1&resourceVersion={version}&timeoutSeconds=2"
    events = watched(federated.api, path, 2)
    seen = {(e["type"], e["object"]["metadata"]["labels"][LABEL], e["object"]["metadata"]["name"]) for e in events}
    assert seen == {("MODIFIED", "east", "only-east"), ("MODIFIED", "west", "only-west")}
    # A watch from the last event returns nothing.
    last = events[-1]["object"]["metadata"]["resourceVersion"]
    again = f"/api/v1/namespaces/default/pods?watch=1&resourceVersion={last}&timeoutSeconds=1"
    assert federated.api.did("get", "--raw", again) == ""


def test_watch_without_a_version_sends_initial_events_and_a_bookmark(federated: Federated) -> None:
    path = (
        "/api/v1/namespaces/default/pods?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        "&allowWatchBookmarks=true&timeoutSeconds=1"
    )
    events = watched(federated.api, path, 5)
    assert [event["type"] for event in events[:5]] == ["ADDED"] * 4 + ["BOOKMARK"]
    assert events[4]["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
    federated.api.did("wait", "--for=condition=Ready", "pod/only-east", f"--timeout={TIMEOUT:g}s")


def test_watch_with_an_unknown_version_or_changed_membership_expires(federated: Federated) -> None:
    path = "/api/v1/pods?watch=1&resourceVersion="
    event = json.loads(federated.api.did("get", "--raw", path + "7"))
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
    version = json.loads(federated.api.did("get", "--raw", "/api/v1/pods"))["metadata"]["resourceVersion"]
    with open_watch(federated.api, path + version) as watch:
        federated.join("late", "https://127.0.0.1:1")
        message = watch.read()
    federated.api.did("delete", "cluster", "late")
    assert json.loads(message)["object"]["reason"] == "Expired"


def test_watch_ends_with_410_when_a_member_disconnects_and_resumes_without_it(federated: Federated) -> None:
    path = "/api/v1/pods?watch=1&resourceVersion="
    with control_plane() as north:
        federated.join("north", north)
        version = json.loads(federated.api.did("get", "--raw", "/api/v1/pods"))["metadata"]["resourceVersion"]
        watch = open_watch(federated.api, path + version)
        member = Endpoint(federated.api.home, north.url, north.kubeconfig)
        wait_for_account(member)
        member.did("run", "first", "--image=nginx")
        assert json.loads(watch.readline())["object"]["metadata"]["labels"][LABEL] == "north"  # its stream is open
    with watch:
        last = json.loads(watch.read().splitlines()[-1])
    assert (last["type"], last["object"]["code"]) == ("ERROR", 410)
    assert "cluster north broke" in last["object"]["message"]
    # A new list shows the remaining members, and a watch from that version ignores the lost one.
    response = federated.api.kubectl("get", "--raw", "/api/v1/pods")
    assert "cluster north is omitted" in response.stderr
    version = json.loads(response.stdout)["metadata"]["resourceVersion"]
    quiet = federated.api.did("get", "--raw", f"/api/v1/pods?watch=1&timeoutSeconds=1&resourceVersion={version}")
    assert "ERROR" not in quiet
    federated.api.did("delete", "cluster", "north")
