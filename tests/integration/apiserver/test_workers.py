"""An API server with several worker processes behaves as one server, also while workers fail."""

import base64
import gzip
import hashlib
import json
import signal
import socket
import ssl
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from cluster.pki.self_signed import make_self_signed
from tests.integration.apiserver.supervised import USER, Connection, Supervised, supervised
from tests.integration.conftest import TOKEN
from tests.long_runs import long_run
from tests.ports import free_port
from tests.waiting import TIMEOUT, eventually

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
LISTS = r'apiserver_request_total\{verb="LIST".*resource="configmaps"'
CONNECTIONS = "hanse_apiserver_worker_connections"
READY = "hanse_apiserver_ready_workers "


def written(path: Path, content: object) -> Path:
    path.with_suffix(".new").write_text(json.dumps(content))
    return path.with_suffix(".new").replace(path)


@pytest.fixture(scope="module")
def server(etcd_url: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Supervised]:
    directory = tmp_path_factory.mktemp("workers")
    policy = {
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [{"level": "Request", "resources": [{"resources": ["secrets"]}]}],
    }
    limits = {
        "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1",
        "kind": "Configuration",
        "limits": [{"type": "Namespace", "qps": 1, "burst": 6}],
    }
    admission = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AdmissionConfiguration",
        "plugins": [{"name": "EventRateLimit", "configuration": limits}],
    }
    flags = [
        f"--audit-policy-file={written(directory / 'policy.json', policy)}", "--audit-log-maxsize=1",
        f"--audit-log-path={directory / 'audit/audit.log'}", "--audit-log-compress",
        f"--admission-control-config-file={written(directory / 'admission.json', admission)}",
        "--enable-admission-plugins=EventRateLimit",
    ]  # fmt: skip
    with supervised(etcd_url, directory, *flags) as running:
        yield running


def test_connections_are_spread_evenly(server: Supervised) -> None:
    first = server.connect()
    eventually(lambda: first.total(READY) == 2, "both workers to respond")  # one that is still busy is passed over
    connections = [first, *(server.connect() for _ in range(5))]
    # First, because the server closes a connection that sends no request.
    assert all(connection.call("GET", "/readyz") == (200, "ok") for connection in connections)
    assert sorted(Counter(server.worker_of(connection).pid for connection in connections).values()) == [3, 3]


def test_open_connections_are_counted_and_new_ones_go_to_the_worker_with_the_fewest(server: Supervised) -> None:
    observer = server.connect()
    eventually(lambda: observer.total(READY) == 2, "both workers to respond")
    connections = [server.connect() for _ in range(8)]
    emptied = server.worker_of(connections[0])
    for connection in [connection for connection in connections if server.worker_of(connection) == emptied]:
        connection.close()

    def open_connections() -> list[int]:
        ends = [worker.net_connections("tcp") for worker in server.workers()]
        return [sum(end.laddr.port == server.port for end in of_worker) for of_worker in ends]

    eventually(lambda: observer.total(CONNECTIONS) == sum(open_connections()), "the count of the open connections")

    def is_balanced() -> bool:
        first, second = open_connections()
        return abs(first - second) <= 1 or not server.connect()

    eventually(is_balanced, "the emptied worker to catch up")


def test_a_change_of_permissions_applies_immediately_on_other_connections(server: Supervised) -> None:
    first, second = server.one_to_each()
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
    binding = {"metadata": {"name": "user"}, "roleRef": role, "subjects": [{"kind": "User", "name": "user"}]}
    for _ in range(20):
        assert first.call("POST", BINDINGS, binding)[0] == 201
        assert second.call("GET", CONFIG_MAPS, token=USER)[0] == 200
        assert first.call("DELETE", f"{BINDINGS}/user")[0] == 200
        assert second.call("GET", CONFIG_MAPS, token=USER)[0] == 403


def test_the_workers_divide_the_seats(server: Supervised) -> None:
    seats = server.connect().total("apiserver_flowcontrol_nominal_limit_seats")
    assert 600 <= seats < 620  # each level rounds up


def test_the_workers_share_the_event_rate_limit(server: Supervised) -> None:
    def create(connection: Connection) -> int:
        event = {"metadata": {"generateName": "e-"}, "involvedObject": {"namespace": "default"}}
        return connection.call("POST", "/api/v1/namespaces/default/events", event)[0]

    first, second = server.one_to_each()
    assert [create(second) for _ in range(6)] == [201] * 6
    assert 429 in [create(first) for _ in range(6)]
    assert 429 in [create(second) for _ in range(6)]


def test_the_audit_log_has_every_event_once_across_rotations(server: Supervised) -> None:
    def write(number: int, connection: Connection) -> None:
        for at in range(30):
            secret = {"metadata": {"name": f"s-{number}-{at}"}, "stringData": {"text": "x" * 40_000}}
            assert connection.call("POST", "/api/v1/namespaces/default/secrets?dryRun=All", secret)[0] == 201

    with ThreadPoolExecutor() as pool:
        list(pool.map(write, range(4), [*server.one_to_each(), *server.one_to_each()]))
    eventually(lambda: server.connect().total("apiserver_audit_event_total") == 120, "the last events")
    files = list((server.directory / "audit").iterdir())
    contents = [gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes() for file in files]
    names = [json.loads(line)["objectRef"]["name"] for content in contents for line in content.splitlines()]
    assert sorted(names) == sorted(f"s-{number}-{at}" for number in range(4) for at in range(30))
    assert len(files) >= 3


def test_every_worker_serves_the_resource_metrics_api(server: Supervised) -> None:
    for connection in server.one_to_each():
        status, body = connection.call("GET", "/apis/metrics.k8s.io/v1beta1/nodes")
        assert (status, body["items"]) == (200, [])
    assert "Traceback" not in server.log()


def test_new_connections_avoid_a_stalled_worker(server: Supervised) -> None:
    stalled, other = server.workers()
    stalled.suspend()
    try:
        connections = [server.connect() for _ in range(4)]
        assert {server.worker_of(connection) for connection in connections} == {other}
        assert connections[0].call("POST", "/api/v1/namespaces", {"metadata": {"name": "stalled"}})[0] == 201
        eventually(lambda: connections[0].total(READY) == 1, "the metric")
    finally:
        stalled.resume()
    eventually(lambda: connections[0].total(READY) == 2, "the worker's return")


def test_a_crashed_worker_is_replaced_and_its_requests_stay_counted(server: Supervised) -> None:
    first, second = server.one_to_each()
    before = first.total(LISTS)
    for connection in (first, first, second):
        assert connection.call("GET", CONFIG_MAPS)[0] == 200
    eventually(lambda: second.total(LISTS) == before + 3, "the sum")
    started, crashed = second.total("process_start_time_seconds"), server.worker_of(first)
    crashed.kill()
    eventually(lambda: second.total("hanse_apiserver_worker_restarts_total") == 1 and second.total(READY) == 2)
    assert crashed not in server.workers()
    assert second.total(LISTS) == before + 3
    assert second.total("process_start_time_seconds") == started
    replacement = server.one_to_each()[1]
    assert replacement.call("GET", "/readyz") == (200, "ok")
    assert replacement.call("GET", CONFIG_MAPS)[0] == 200
    assert replacement.total(LISTS) == before + 4


def test_workers_end_with_the_supervisor(server: Supervised) -> None:
    """This ends the module's server."""
    workers = server.workers()
    workers[0].suspend()
    server.process.kill()

    def has_ended(worker: psutil.Process) -> bool:
        try:
            return worker.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    eventually(lambda: all(map(has_ended, workers)), "the end of the workers")


def test_shutdown_serves_during_the_delay_and_then_ends_watches(etcd_url: str, tmp_path: Path) -> None:
    def check_shutdown() -> bool:
        """Return False if the machine was so slow that the delay ended before the requests."""
        with supervised(etcd_url, tmp_path, "--shutdown-delay-duration=2s") as server:
            watches = []
            for connection in server.one_to_each():
                connection.request("GET", f"{CONFIG_MAPS}?watch=1", headers={"Authorization": f"Bearer {TOKEN}"})
                watches.append(connection.getresponse())
            began = time.monotonic()
            for process in (*server.workers(), server.process):  # as systemd does
                process.send_signal(signal.SIGTERM)
            assert server.systemd.recv(100) == b"STOPPING=1"
            try:
                eventually(lambda: server.connect().call("GET", "/readyz")[0] == 500, "the failing readiness check")
                assert server.connect().call("GET", CONFIG_MAPS)[0] == 200
            except OSError:
                assert time.monotonic() - began >= 2, "the server stopped serving during the delay"
                return False
            assert [watch.read() for watch in watches] == [b"", b""]  # raises if a stream is cut off
            assert server.process.wait(TIMEOUT) == 0
            assert "ERROR" not in server.log()
            return True

    eventually(check_shutdown, "requests within the shutdown delay")


@long_run
def test_the_port_is_closed_during_the_boot_but_opens_if_etcd_is_down(tmp_path: Path) -> None:
    with supervised(f"http://127.0.0.1:{free_port()}", tmp_path, wait=False) as server:
        eventually(lambda: "started worker 0" in server.log(), "the first worker")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", server.port))
        eventually(lambda: "serving on" in server.log(), "the open port")
        status, checks = server.connect().call("GET", "/readyz")
        assert status == 500
        assert "[-]etcd" in checks


def test_an_invalid_file_is_reported_once_and_ends_the_server(etcd_url: str, tmp_path: Path) -> None:
    with supervised(etcd_url, tmp_path, f"--audit-policy-file={tmp_path / 'missing'}", wait=False) as server:
        assert server.process.wait(TIMEOUT) == 1
        assert server.log().count("kube-apiserver cannot run: ") == 1


@long_run
def test_a_stalled_worker_is_killed_but_a_paused_supervisor_kills_none(etcd_url: str, tmp_path: Path) -> None:
    with supervised(etcd_url, tmp_path, "--worker-stall-timeout=3s") as server:
        (stalled, other), (_, connection) = server.workers(), server.one_to_each()
        stalled.suspend()
        eventually(lambda: not stalled.is_running() and connection.total(READY) == 2, "the replacement")
        workers = server.workers()
        assert other in workers
        server.process.send_signal(signal.SIGSTOP)
        connection.request(
            "GET", f"{CONFIG_MAPS}?watch=1&timeoutSeconds=5", headers={"Authorization": f"Bearer {TOKEN}"}
        )
        connection.getresponse().read()
        server.process.send_signal(signal.SIGCONT)
        assert connection.total("hanse_apiserver_worker_restarts_total") == 1
        assert server.workers() == workers


@long_run
def test_a_worker_that_cannot_start_is_retried_while_the_other_serves(etcd_url: str, tmp_path: Path) -> None:
    with supervised(etcd_url, tmp_path) as server:
        (tmp_path / "tokens.csv").rename(tmp_path / "moved")
        server.workers()[0].kill()
        eventually(lambda: "exited with code 1" in server.log(), "the failed start")
        connection = server.connect()
        assert connection.call("GET", "/readyz") == (200, "ok")
        (tmp_path / "moved").rename(tmp_path / "tokens.csv")
        eventually(lambda: connection.total(READY) == 2, "the replacement")


@long_run
def test_every_worker_reloads_the_certificate_and_the_encryption_keys(etcd_url: str, tmp_path: Path) -> None:
    def configure(name: str) -> Path:
        keys = [{"name": name, "secret": base64.b64encode(name.encode() * 32).decode()}]
        resources = [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": keys}}, {"identity": {}}]}]
        content = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
        return written(tmp_path / "encryption.json", {**content, "resources": resources})

    flags = f"--encryption-provider-config={configure('a')}", "--encryption-provider-config-automatic-reload"
    with supervised(etcd_url, tmp_path, *flags) as server:
        (late, _), (_, connection) = server.workers(), server.one_to_each()
        assert connection.total("apiserver_encryption.*_info") == 1
        late.suspend()
        new = f"apiserver_encryption.*_info.*{hashlib.sha256(configure('b').read_bytes()).hexdigest()}"
        make_self_signed(tmp_path / "apiserver.crt", tmp_path / "apiserver.key", ["renewed"], ["127.0.0.1"])
        eventually(lambda: "reloaded the encryption" in server.log(), "the first reload")
        assert connection.total(new) == 0
        late.resume()
        eventually(lambda: connection.total(new) == 1, "the second reload")
        expected = ssl.PEM_cert_to_DER_cert(
            (tmp_path / "apiserver.crt").read_text().split("-----END")[0] + ssl.PEM_FOOTER
        )
        eventually(lambda: server.log().count("reloaded the serving certificate") >= 2, "the certificate")
        assert [opened.sock.getpeercert(True) for opened in server.one_to_each()] == [expected, expected]
