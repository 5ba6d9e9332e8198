"""Services can open more connections than systemd's default soft limit allows."""

import subprocess
import sys

SERVICE = """
import resource
from cluster.process.service import run_service

async def report():
    print(resource.getrlimit(resource.RLIMIT_NOFILE)[0])

resource.setrlimit(resource.RLIMIT_NOFILE, (256, 1000))
run_service(report())
"""


def test_soft_limit_is_raised_to_the_hard_limit() -> None:
    assert subprocess.run([sys.executable, "-c", SERVICE], capture_output=True, check=True).stdout == b"1000\n"
