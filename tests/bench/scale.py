"""The control plane with 1,000 simulated nodes and as many Pods as start in 200 seconds. `--full` waits for 30,000."""

import json
import subprocess
import sys

from tests.bench.figures import Figures


def measure(figures: Figures) -> None:
    limit = [] if figures.full else ["--workers=1", "--fill-seconds=200"]
    done = subprocess.run([sys.executable, "-m", "tests.scale", *limit], stdout=subprocess.PIPE, text=True, check=False)
    report = json.loads(done.stdout)
    for problem in report["problems"]:
        print(f"scale: {problem}", file=sys.stderr)
    if "aborted" in report:
        raise SystemExit("the scale benchmark did not finish")
    figures.add("scale: Pods", report["pods"], "Pods")
    figures.add("scale: leaders that lost their Lease", sum(report["leader_transitions"].values()), "leaders")
    figures.add("scale: nodes marked NotReady", len(report["nodes_marked_not_ready"]), "nodes")
    for step, seconds in report["recovery_seconds"].items():
        figures.add(f"scale: from the restart until {step}", seconds, "s")
