"""Run a log shipper process without a reachable API server. It sends all logs over HTTP."""

import asyncio
import sys
from pathlib import Path

KUBECONFIG = """
current-context: a
contexts: [{name: a, context: {cluster: a}}]
clusters: [{name: a, cluster: {server: "https://127.0.0.1:1"}}]
"""


async def start_log_shipper(folder: Path, port: int) -> asyncio.subprocess.Process:
    """Ship the logs in `folder`/pods to /logs on this loopback port."""
    (folder / "kubeconfig").write_text(KUBECONFIG)
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", "cluster.log_shipper", f"--to=http://127.0.0.1:{port}/logs",
        f"--kubeconfig={folder}/kubeconfig", f"--pod-logs-dir={folder}/pods", f"--state-dir={folder}/state",
        "--hostname-override=n1", "--metrics-bind-address=127.0.0.1:0",
    )  # fmt: skip
