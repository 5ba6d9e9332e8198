"""Follow the tutorial "Survive the loss of a site" with a standby that has no workers. Print the time to recovery."""

import pathlib
import time
from collections.abc import Iterator

import pytest

from federation.membership.retention.marks import is_retained
from tests.machines.conftest import Operator, operator as operator
from tests.machines.resolving_client import requesting
from tests.soak.guestbook import (
    FROM_BACKUPS,
    HOST,
    IN_NAMESPACE,
    PAGE,
    WITHOUT_WORKERS,
    Guestbook,
    described_on_failure,
    tutorial,
    visit,
    wait_until,
)

pytestmark = pytest.mark.timeout(2400)


@pytest.fixture
def guestbook(operator: Operator, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Guestbook]:
    with (
        tutorial(operator, tmp_path, "failover", FROM_BACKUPS | WITHOUT_WORKERS) as guestbook,
        described_on_failure(guestbook, request.session),
    ):
        yield guestbook


def test_a_standby_without_workers_takes_over_with_the_data_and_the_certificate(
    guestbook: Guestbook, tmp_path: pathlib.Path
) -> None:
    terminal, east, west, tls = guestbook.terminal, guestbook.east, guestbook.west, guestbook.tls
    pages: list[tuple[float, str, list[str]]] = []

    def fetch(address: str) -> bool:
        if (names := visit(tls, address)) is not None:
            pages.append((time.monotonic(), address, names))
        return names is not None

    guestbook.deploy()
    with requesting(tmp_path, [guestbook.name_server], HOST, fetch) as requests:
        print(terminal.follow(PAGE, "Sign the guestbook"))
        guestbook.wait_for_new_backup()
        guestbook.wait_for_fence(east)
        assert len(west.get("nodes")["items"]) == 1
        assert west.get("persistentvolumeclaims", IN_NAMESPACE)["items"] == []

        terminal.follow(PAGE, "Cut the power")
        wait_until(lambda: pages[-1][1] != east.address, "the standby serves the name")
        first = next(index for index, page in enumerate(pages) if page[1] != east.address)
        print(f"Time to recovery: {pages[first][0] - pages[first - 1][0]:.0f} s\n{guestbook.data()}")
        assert pages[first][2] == ["Ada"]
        assert west.get("pod/db-0", IN_NAMESPACE)["spec"]["nodeName"] == f"{west.name}-workers-1"
        print(output := terminal.follow(PAGE, "Read the guestbook again"))
        assert f"failed over from {east.name}" in output

        answers = len(requests.answers)
        terminal.follow(PAGE, "Restore the power")
        stale = ("get", "statefulsets,deployments", IN_NAMESPACE)
        wait_until(lambda: "No resources found" in east.try_kubectl(*stale).err, "the stale copies are deleted")
        assert is_retained(east.get("persistentvolumeclaim/data-db-0", IN_NAMESPACE))
        guestbook.wait_for_new_backup()
        assert not any(east.address in addresses for addresses in requests.answers[answers:])
        assert pages[-1][2] == ["Ada", "Grace"]

        print(terminal.run("federate data restore guestbook -n guestbook --cluster east --yes"))
        wait_until(lambda: pages[-1][1] == east.address, "the primary serves the name again")
        assert pages[-1][2] == ["Ada", "Grace"]
        assert guestbook.authority.orders() == 1
    terminal.follow(PAGE, "Clean up")
