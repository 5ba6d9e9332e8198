"""kube-proxy shares one libnftables context between the Service and NetworkPolicy threads."""

import subprocess
import sys

import pytest

from tests.integration.network.namespaces import lacking, namespaces

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]

WRITERS = """
import sys
from concurrent.futures import ThreadPoolExecutor

from cluster.kube_proxy.nftables import open_nftables, table_exists

nftables = open_nftables()


def write(name):
    for number in range(150):
        nftables.run(f"add table ip {name}\\nadd set ip {name} s {{ type ipv4_addr; }}\\n"
                     f"add element ip {name} s {{ 192.0.2.{number} }}\\n")
        if not table_exists(nftables, name):
            return f"{name} is not there after {number} writes"
        nftables.run(f"delete table ip {name}\\n")
    return ""


with ThreadPoolExecutor(4) as threads:
    sys.exit("; ".join(filter(None, threads.map(write, "abcd"))) or None)
"""


def test_concurrent_writers_each_get_their_own_output() -> None:
    with namespaces("n1") as (where,):
        argv = ["ip", "netns", "exec", where.name, sys.executable, "-c", WRITERS]
        done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=100)
    assert (done.returncode, done.stderr) == (0, "")
