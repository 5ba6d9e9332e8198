"""The release's nftables and a host's can read each other's rules, whichever is newer."""

import os
import pathlib
import subprocess

import pytest

RULES = """
table ip test {
    set addresses { type ipv4_addr; }
    map services { type ipv4_addr . inet_proto . inet_service : verdict; }
    map affinity { type ipv4_addr : ipv4_addr . inet_service; }
    chain endpoint { meta l4proto tcp dnat ip to numgen random mod 2 map { 0 : 10.0.0.1 . 80, 1 : 10.0.0.2 . 80 }; }
    chain service { numgen random mod 1 vmap { 0 : goto endpoint }; }
}
"""


@pytest.mark.needs_root
@pytest.mark.parametrize("direction", ["release to host", "host to release"])
def test_rules_can_be_listed_by_the_other_nftables(direction):
    """Debian 12's nftables 1.0.6 crashes on these rules if an unmodified version 1.1.3 wrote them."""
    programs = [str(pathlib.Path(os.environ["HANSE_ETCD_BIN"], "nft")), "nft"]
    writer, reader = programs if direction == "release to host" else reversed(programs)

    argv = ["unshare", "--net", "sh", "-ec", '"$1" -f -; "$2" list ruleset', "sh", writer, reader]
    done = subprocess.run(argv, input=RULES, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    assert "numgen random mod 1 vmap" in done.stdout
