"""
`python -m tests.lost_requests NAME`: print the duration and lost requests of each operation on an existing cluster.

The cluster must have three masters and a worker on local machines. The workload is three Pods behind a NodePort,
requested round-robin across the nodes. The API is requested at its virtual IP.
"""

import argparse
import json
import os
import ssl
import subprocess
import sys
import time
from pathlib import Path

from cluster.client.rest import ApiClient
from provisioner.machines.local_network import BRIDGE_PREFIX
from tests.kill_points.site import Site
from tests.lost_requests.client import API_TIMEOUT, SERVICE_TIMEOUT, Client, Target, http
from tests.lost_requests.verbs import VERBS

REST = 10.0  # seconds to keep measuring after each operation
_WORKLOAD = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: asked, namespace: default}
spec:
  replicas: 3
  selector: {matchLabels: {app: asked}}
  template:
    metadata: {labels: {app: asked}}
    spec:
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app: asked}}
      containers:
      - name: web
        image: "hanse.local/web:1"
        imagePullPolicy: Never
        readinessProbe: {httpGet: {path: /, port: 80}, periodSeconds: 1}
        # Needed for lossless rollouts: proxies learn that a Pod is terminating later than the Pod does.
        lifecycle: {preStop: {exec: {command: [sleep, "3"]}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: asked, namespace: default}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: asked}}}
---
apiVersion: v1
kind: Service
metadata: {name: asked, namespace: default}
spec: {type: NodePort, selector: {app: asked}, ports: [{port: 80}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: asked, namespace: default}
"""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lost_requests", description=__doc__)
    parser.add_argument("name")
    parser.add_argument("--home", type=Path, default=Path(os.environ.get("HANSE_HOME", "")))
    parser.add_argument(
        "--verbs", default="", help="comma-separated title substrings (`;` matches a title's end); default: all"
    )
    options = parser.parse_args()
    site = Site(options.home, options.name)
    print("| Verb | s | Service lost | API lost | longest gap of the API, s |\n|---|---|---|---|---|", flush=True)
    selected = [verb for verb in VERBS if any(word in f"{verb.title};" for word in options.verbs.split(","))]
    failed = False
    for verb in selected:
        verb.before(site)
        site.kubectl("apply", "-f", "-", stdin=_WORKLOAD)
        site.kubectl("rollout", "status", "deployment/asked", "--timeout=120s")
        arguments = verb.arguments(site)
        service, api = _targets(site)
        with Client(service, api) as client:
            time.sleep(2)
            done = site.provision(*arguments)
            time.sleep(REST)
        cells = f"{done.seconds:.0f} | {len(client.service.lost)} | {len(client.api.lost)}"
        print(f"| `{verb.title}` | {cells} | {client.api.longest_gap():.1f} |", flush=True)
        print(f"  {' '.join(arguments)} exited with {done.code}. Service: {client.service.summary()}. "
              f"API: {client.api.summary()}", file=sys.stderr, flush=True)  # fmt: skip
        if done.code:
            failed = True
            print(done.err[-2000:], file=sys.stderr, flush=True)
    return int(failed)


def _targets(site: Site) -> tuple[Target, Target]:
    address = json.loads(site.kubectl("config", "view", "--minify", "-o", "json"))["clusters"][0]["cluster"]["server"]
    host = address.removeprefix("https://").partition(":")[0]
    route = json.loads(subprocess.run(["ip", "-j", "route", "get", host], capture_output=True, check=True).stdout)
    device = route[0]["dev"]
    if not device.startswith(BRIDGE_PREFIX):
        raise SystemExit(f"{host} is behind {device}, which is not a local machine bridge; not sending requests")
    port = int(site.kubectl("get", "service", "asked", "-o", "jsonpath={.spec.ports[0].nodePort}"))
    page, path = http("GET", "/", host), "/api/v1/namespaces/default/configmaps/asked"

    def write(number: int) -> bytes:
        return http("PATCH", path, host, {"data": {"n": str(number)}}, Content_Type="application/merge-patch+json")

    nodes = tuple(entry["address"] for entry in site.status()["hosts"])
    service = Target(device, nodes, port, lambda _: page, SERVICE_TIMEOUT)
    return service, Target(device, (host,), 6443, write, API_TIMEOUT, _Tls(site.state.kubeconfig))


class _Tls:
    """The kubeconfig's TLS context, reloaded when the file changes, as kubectl does."""

    def __init__(self, kubeconfig: Path) -> None:
        self._kubeconfig = kubeconfig
        self._read: tuple[int, ssl.SSLContext] | None = None

    def __call__(self) -> ssl.SSLContext:
        written = self._kubeconfig.stat().st_mtime_ns
        if self._read is None or self._read[0] != written:
            self._read = written, ApiClient.from_kubeconfig(str(self._kubeconfig)).context()
        return self._read[1]


if __name__ == "__main__":
    sys.exit(main())
