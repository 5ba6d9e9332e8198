"""Follow the tutorial "Survive the loss of a site" in pull mode, and print the time to recovery."""

import pathlib
import time
from collections.abc import Iterator

import pytest

from federation.membership.retention.marks import is_retained
from federation.membership.retention.unmerged import is_unmerged
from tests.machines.conftest import Operator, operator as operator
from tests.machines.resolving_client import requesting
from tests.soak.guestbook import HOST, IN_NAMESPACE, PAGE, Guestbook, described_on_failure, tutorial, visit, wait_until

pytestmark = pytest.mark.timeout(2400)


@pytest.fixture
def guestbook(operator: Operator, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Guestbook]:
    with (
        tutorial(operator, tmp_path, "failover", pulls=True) as guestbook,
        described_on_failure(guestbook, request.session),
    ):
        yield guestbook


def test_a_warm_standby_takes_over_and_the_way_back_sends_only_the_difference(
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
        guestbook.wait_for_fence(east)
        guestbook.wait_for_new_backup()
        guestbook.wait_for_new_copy(west)
        print(guestbook.status())

        terminal.follow(PAGE, "Cut the power")
        wait_until(lambda: pages[-1][1] != east.address, "the standby serves the name")
        first = next(index for index, page in enumerate(pages) if page[1] != east.address)
        print(f"Time to recovery: {pages[first][0] - pages[first - 1][0]:.0f} s\n{guestbook.data()}")
        assert pages[first][2] == ["Ada"]
        print(output := terminal.follow(PAGE, "Read the guestbook again"))
        assert f"failed over from {east.name} with the warm standby's copy" in output

        answers = len(requests.answers)
        terminal.follow(PAGE, "Restore the power")
        stale = ("get", "statefulsets,deployments", IN_NAMESPACE)
        wait_until(lambda: "No resources found" in east.try_kubectl(*stale).err, "the stale copies are deleted")
        diverged = east.get("persistentvolumeclaim/data-db-0", IN_NAMESPACE)
        assert is_retained(diverged)
        guestbook.wait_for_new_copy(east)
        wait_until(lambda: "until" in guestbook.data()["unmerged"][0], "the old claim is unused")
        assert not any(east.address in addresses for addresses in requests.answers[answers:])
        assert pages[-1][2] == ["Ada", "Grace"]

        print(output := terminal.follow(PAGE, "Move back"))
        assert "begins with a copy from claim data-db-0-standby" in output
        wait_until(lambda: pages[-1][1] == east.address, "the primary serves the name again")
        assert pages[-1][2] == ["Ada", "Grace"]
        guestbook.wait_for_new_copy(west)
        claims = east.get("persistentvolumeclaims", IN_NAMESPACE)["items"]
        (kept,) = [claim for claim in claims if claim["spec"]["volumeName"] == diverged["spec"]["volumeName"]]
        assert is_unmerged(kept)
        print(guestbook.status())
        assert guestbook.authority.orders() == 1
    terminal.follow(PAGE, "Clean up")
