"""How the CIS items judge what was collected from hosts."""

import pathlib
import socket
import ssl
import threading
from collections.abc import Mapping

import pytest

from provisioner.actions.cis import collect_host
from provisioner.actions.cis.evidence import FileStatus, Host, Logins, Service, Status
from provisioner.actions.cis.items import API, ITEMS, KUBELET, Result, evaluate
from tests.machines.tls import certificate_for


def host(name: str, unit: str, service: Service | None, files: Mapping[str, FileStatus] | None = None) -> Host:
    services = {unit: service} if service else {}
    return Host(name=name, expected=frozenset({unit}), services=services, files=files or {}, logins=Logins())


def result(number: str, *hosts: Host) -> Result:
    return next(outcome for outcome in evaluate(hosts) if outcome.item.number == number)


def node(name: str, config: str = "", mode: int = 0o600, **flags: str) -> Host:
    service = Service(flags=flags, contents={"config": config}, ciphers={"error": "not tested"})
    return host(name, KUBELET, service, {"/etc/kubernetes/kubelet.conf": FileStatus(mode, "root:root")})


def test_items_are_numbered_like_the_benchmark() -> None:
    sections = {"1.1": 21, "1.2": 30, "1.3": 7, "1.4": 2, "2": 7, "3.1": 3, "3.2": 2, "4.1": 10, "4.2": 14, "4.3": 1}
    numbers = [f"{section}.{number + 1}" for section, count in sections.items() for number in range(count)]

    assert [item.number for item in ITEMS] == numbers


def test_item_fails_if_it_fails_on_one_host() -> None:
    outcome = result("4.1.5", node("a"), node("b", mode=0o640), node("c", mode=0o400))

    assert outcome[1:] == (Status.FAIL, "/etc/kubernetes/kubelet.conf has mode 640", ("b",))


def test_stopped_service_fails_all_its_items() -> None:
    results = evaluate([host("a", API, None)])

    assert {outcome.status for outcome in results if outcome.item.service == API} == {Status.FAIL}


def test_kubelet_flag_overrides_its_configuration() -> None:
    assert result("4.2.13", node("a", "podPidsLimit: 100")).status is Status.PASS
    assert result("4.2.13", node("a", "podPidsLimit: 100", **{"pod-max-pids": "-1"})).status is Status.FAIL
    assert result("4.2.13", node("a")).status is Status.FAIL


@pytest.mark.parametrize(
    ("rules", "status"),
    [
        ("{level: Metadata}", Status.PASS),
        ("{level: None, users: [probe]}, {level: Metadata}", Status.PASS),
        ("{level: None, resources: [{resources: [secrets]}]}, {level: Metadata}", Status.FAIL),
        ("{level: Metadata, verbs: [get]}", Status.FAIL),
    ],
)
def test_audit_policy_must_log_sensitive_requests(rules: str, status: Status) -> None:
    service = Service(flags={}, contents={"audit-policy-file": f"rules: [{rules}]"}, ciphers={"error": "not tested"})

    assert result("3.2.2", host("a", API, service)).status is status


def test_last_flag_wins_and_values_may_be_separate() -> None:
    argv = ["program", "--a=1", "--b", "--c", "x", "--a=2=3", "--d"]

    assert collect_host.flags_in(argv) == {"a": "2=3", "b": "true", "c": "x", "d": "true"}


@pytest.mark.parametrize(("ciphers", "is_weak"), [("ECDHE+AESGCM", False), ("ECDHE+AESGCM:ECDHE+AES", True)])
def test_weak_ciphers_are_found_by_a_handshake(tmp_path: pathlib.Path, ciphers: str, is_weak: bool) -> None:
    certificate_for(tmp_path, "localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert.crt", tmp_path / "key.crt")
    context.set_ciphers(ciphers)
    rejected = []

    def serve(listener: socket.socket) -> None:
        for _ in range(2):
            try:
                context.wrap_socket(listener.accept()[0], server_side=True).close()
            except ssl.SSLError as error:
                rejected.append(error.reason)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=serve, args=(listener,), daemon=True)
        server.start()
        accepted = collect_host.accepted_ciphers(listener.getsockname()[1])
        server.join()

    assert "GCM" in accepted["strong"]
    assert bool(accepted["weak"]) is is_weak
    assert rejected == ([] if is_weak else ["NO_SHARED_CIPHER"])
