"""
`make bench`: print one line per figure (name, value, unit) and write all of them to bench.json. Nothing is asserted.

Results on a shared machine are noisy: compare figures within one run, and use the best of several runs.
"""

import argparse
import pathlib
import sys

from tests.bench import (
    apiserver,
    backup_requests,
    claims,
    federation,
    federation_dns,
    federation_scale,
    fleet,
    hand_written,
    limits,
    logs,
    many_crds,
    monitoring,
    node_autoscaling,
    placement,
    pod_cost,
    provisioning,
    provisioning_ratios,
    scale,
    scheduling,
    store,
    traffic,
    ways_in,
    web_page,
    workers,
)
from tests.bench.figures import Figures
from tests.bench.paired import suite as paired
from tests.bench.recovery import (
    applications,
    broken_link,
    copy_cost,
    going_back,
    lost_site,
    replicas,
    suite as recovery,
)
from tests.bench.simulated_hosts import suite as provisioning_at_size

SUITES = {
    "federation": federation.measure,
    "federation-dns": federation_dns.measure,
    "federation-scale": federation_scale.measure,
    "store": store.measure,
    "apiserver": apiserver.measure,
    "hand-written": hand_written.measure,
    "provisioning": provisioning.measure,
    "provisioning-at-size": provisioning_at_size.measure,
    "placement": placement.measure,
    "scheduling": scheduling.measure,
    "scale": scale.measure,
    "node-autoscaling": node_autoscaling.measure,
    "pod-cost": pod_cost.measure,
    "claims": claims.measure,
    "fleet": fleet.measure,
    "traffic": traffic.measure,
    "ways-in": ways_in.measure,
    "web-page": web_page.measure,
    "limits": limits.measure,
    "paired": paired.measure,
    "workers": workers.measure,
    "many-crds": many_crds.measure,
    "logs": logs.measure,
    "monitoring": monitoring.measure,
    "recovery": recovery.measure,
    "going-back": going_back.measure,
    "applications": applications.measure,
    "lost-site": lost_site.measure,
    "copy-cost": copy_cost.measure,
    "replicas": replicas.measure,
    "backup-requests": backup_requests.measure,
    "broken-link": broken_link.measure,
}
PARTS = {"provisioning-ratios": provisioning_ratios.measure}
"""Parts of suites that can also run alone."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="make bench")
    parser.add_argument("suites", nargs="*", default=list(SUITES), help=f"of {', '.join(SUITES | PARTS)}")
    parser.add_argument("--out", type=pathlib.Path, default=pathlib.Path("bench.json"))
    parser.add_argument("--full", action="store_true", help="run the long form of suites that have one")
    arguments = parser.parse_args()
    figures = Figures(sys.stdout, full=arguments.full, file=arguments.out)
    for suite in arguments.suites:
        (SUITES | PARTS)[suite](figures)


if __name__ == "__main__":
    main()
