"""
Random histories with claims, bad revisions, restores and a tenant, against a whole federation in virtual time.

tests/soak runs more of them. To reproduce one, call `run_platform_history(number)` with the same PYTHONHASHSEED.
"""

import os
import subprocess
import sys
from pathlib import Path

PROGRAM = """
from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.platform_history import run_platform_history

collect_garbage_rarely()
run_platform_history(0)
"""


def test_no_data_is_deleted_no_budget_is_broken_and_no_tenant_exceeds_its_rights():
    """Only a new process can have a fixed hash seed."""
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    subprocess.run([sys.executable, "-c", PROGRAM], cwd=Path(__file__).parents[4], env=environment, check=True)
