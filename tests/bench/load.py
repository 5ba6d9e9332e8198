"""Generate load on a loopback TLS server: wrk for requests, and a minimal client for watches and creates."""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.bench.control_plane import USER, Server
from tests.bench.figures import process_cpu_seconds

CONNECTIONS = 32
SECONDS = 4

_SCRIPT = """
local paths = {%s}
local requests, at = {}, 0
init = function(args)
  wrk.headers["Authorization"] = "Bearer %s"
  %s
  for i, path in ipairs(paths) do requests[i] = wrk.format(nil, path) end
end
request = function()
  at = at %% #requests + 1
  return requests[at]
end
"""


@dataclass(frozen=True, slots=True)
class Rate:
    """The result of one load run."""

    requests: int
    seconds: float
    cpu_seconds: float
    """CPU seconds of the server process."""
    refused: int
    """Responses other than 2xx and 3xx, plus connection errors."""

    @property
    def per_second(self) -> float:
        return self.requests / self.seconds

    @property
    def cpu_microseconds(self) -> float:
        return 1e6 * self.cpu_seconds / max(self.requests, 1)


def requests(
    port: int,
    pid: int,
    paths: Sequence[str],
    *,
    accept: str = "",
    connections: int = CONNECTIONS,
    seconds: int = SECONDS,
) -> Rate:
    """GET the paths in turn over keep-alive connections. Needs wrk (Debian package of that name)."""
    program = shutil.which("wrk")
    if program is None:
        raise SystemExit("wrk is not installed; `make bench` installs it, or: apt-get install wrk")
    accepts = f'wrk.headers["Accept"] = {json.dumps(accept)}' if accept else ""
    with TemporaryDirectory() as directory:
        script = Path(directory) / "load.lua"
        script.write_text(_SCRIPT % (",".join(json.dumps(path) for path in paths), USER, accepts))
        argv = [program, "-t1", f"-c{connections}", f"-d{seconds}s", "-s", str(script), f"https://127.0.0.1:{port}"]
        before = process_cpu_seconds(pid)
        reported = subprocess.run(argv, capture_output=True, text=True, check=True, timeout=seconds + 60).stdout
        cpu = process_cpu_seconds(pid) - before
    counted = re.search(r"(\d+) requests in ([\d.]+)(m?s)", reported)
    if counted is None:
        raise SystemExit(f"unexpected wrk output:\n{reported}")
    took = float(counted[2]) / (1000 if counted[3] == "ms" else 1)
    rejected = sum(map(int, re.findall(r"Non-2xx or 3xx responses: (\d+)", reported)))
    broken = re.search(r"Socket errors: connect (\d+), read (\d+), write (\d+), timeout (\d+)", reported)
    rejected += sum(map(int, broken.groups()[:3])) if broken else 0
    return Rate(int(counted[1]), took, cpu, rejected)


def creates(server: Server, number: int, kind: str = "configmaps", spec: str = "{}") -> Rate:
    """Create ConfigMaps, or Pods with `spec` merged in, over CONNECTIONS connections."""
    argv = [sys.executable, "-m", "tests.bench.watchers", str(server.port), "0", str(number), kind, spec]
    before = process_cpu_seconds(server.pid)
    reported = json.loads(subprocess.run(argv, capture_output=True, text=True, check=True, timeout=180).stdout)
    return Rate(number, float(reported["write_seconds"]), process_cpu_seconds(server.pid) - before, 0)
