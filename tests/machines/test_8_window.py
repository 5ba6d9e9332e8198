"""A maintenance window patches five nodes while an application serves, and stops at an update that breaks the boot."""

import contextlib
import pathlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException

import pytest

from tests.fakes.notification_receiver import listening
from tests.machines.conftest import WEB, Operator
from tests.machines.package_archive import VERSIONS, security_update
from tests.machines.used_hosts import HELD, HELD_FIX, USED, tolerant_deployment
from tests.machines.windows import Maintained, local_cluster
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2400)
FIRST = "window-4"


@pytest.fixture(scope="module")
def site(operator: Operator) -> Iterator[Maintained]:
    with local_cluster(operator, "window", 5) as site:
        site.deploy()
        site.kubectl("expose", "deployment", "web", "--port=80", "--type=NodePort")
        yield site


@contextlib.contextmanager
def always_serving(site: Maintained) -> Iterator[None]:
    """Send a request each second, as a load balancer would: to the next node if one fails."""
    port, ended = site.get("service", "web")["spec"]["ports"][0]["nodePort"], threading.Event()

    def answers(address: str) -> bool:
        try:
            with contextlib.closing(HTTPConnection(address, port, timeout=3)) as connection:
                connection.request("GET", "/")
                return connection.getresponse().status == 200
        except (OSError, HTTPException):
            return False

    def request_until_ended() -> list[bool]:
        return [any(map(answers, site.addresses.values())) for _ in iter(lambda: ended.wait(1), True)]

    eventually(lambda: all(map(answers, site.addresses.values())), "the application serves")
    with ThreadPoolExecutor() as threads:
        requests = threads.submit(request_until_ended)
        try:
            yield
        finally:
            ended.set()
    assert requests.result().count(False) == 0


def test_every_host_is_patched_and_rebooted(site: Maintained, tmp_path: pathlib.Path) -> None:
    site.on_hosts(USED, only=FIRST)
    site.on_hosts(security_update())
    site.on_hosts(HELD_FIX, only=FIRST)
    site.kubectl("apply", "-f-", stdin=tolerant_deployment(WEB, FIRST))

    with always_serving(site):
        site.set_window(tmp_path)
        progress = site.wait_for_end()

    assert (progress.done, progress.left_undone) == (tuple(f"window-{number}" for number in "45123"), ())
    assert site.on_hosts(f"test ! -e /run/reboot-required && {VERSIONS}") == ["2 1 "] * 5
    status = site.status()
    assert status["hosts_healthy"]
    assert progress.missing_fixes == {FIRST: f"{HELD} (it is held)"}
    assert all(bool(host["patched"]) == (host["name"] != FIRST) for host in status["hosts"])
    assert not any(host["takes_no_pods"] for host in status["hosts"])


def test_an_update_that_breaks_the_boot_stops_the_window_with_one_message(
    site: Maintained, tmp_path: pathlib.Path
) -> None:
    site.on_hosts(security_update("systemctl set-default emergency.target"))
    gateway = site.addresses[FIRST].rpartition(".")[0] + ".1"
    with listening(gateway) as listener, always_serving(site):
        receiver = f"--from-literal=webhook={listener.url}/hook"
        site.kubectl("create", "secret", "generic", "hanse-notifications", "-n", "kube-system", receiver)

        def messages() -> list[dict[str, str]]:
            return [body for body in listener.bodies() if body["kind"].startswith("Maintenance")]

        site.set_window(tmp_path)

        eventually(messages, "the window has stopped", 1200)
        status = site.status()
        [message] = messages()
    assert f"{FIRST} is not back" in message["message"]
    assert site.on_hosts(VERSIONS, without=FIRST) == ["1 1 "] * 4
    assert not status["healthy"]
    assert message["command"] in [problem["command"] for problem in status["problems"]]
