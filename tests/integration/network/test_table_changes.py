"""kube-proxy tells other programs' changes of its tables from its own, also if it gets no notification."""

import contextlib

import pytest

from cluster.kube_proxy.nftables import ChildNftables
from cluster.kube_proxy.table_changes import WatchedNftables
from cluster.net.families import IPV4
from tests.integration.network.namespaces import lacking, private_loopback

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]
OWN = "table ip own { chain first { accept; }; }\n"
MANY = "table ip other { chain many { " + "counter;" * 5000 + " }; }\n"


class Interrupted(ChildNftables):
    """Runs another program's script at the end of each transaction."""

    other = ""

    def run(self, text: str) -> str:
        return super().run(text) + ("" if text.startswith("list") else super().run(self.other))


def test_only_changes_of_others_to_the_own_table_count() -> None:
    with private_loopback(), contextlib.closing(WatchedNftables(other := ChildNftables())) as own:
        assert not own.was_changed("own", IPV4)
        own.run(OWN)
        other.run("add table ip other; add table ip6 own\n")
        assert not own.was_changed("own", IPV4)
        for earlier in ("", MANY):  # with MANY, the socket's buffer overflows
            other.run(f"{earlier}flush chain ip own first\n")
            own.run(OWN)
            assert [own.was_changed("own", IPV4) for _ in range(2)] == [True, False]


def test_changes_during_own_transactions_cause_one_replacement_unless_the_table_is_gone() -> None:
    with private_loopback(), contextlib.closing(WatchedNftables(kernel := Interrupted())) as own:
        results = [own.was_changed("own", IPV4)]
        for script in ("flush table ip own\n", "add table ip other\n", "flush ruleset\n"):
            kernel.other = script
            own.run(OWN)
            results.append(own.was_changed("own", IPV4))
        assert results == [False, True, False, True]
