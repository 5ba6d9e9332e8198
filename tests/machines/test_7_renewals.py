"""Real hosts repeatedly renew short-lived certificates while serving requests."""

import contextlib
import datetime as dt
import json
import time
from collections.abc import Iterator

from tests.machines.conftest import NAME, Operator, address_of, long_run, on_host
from tests.machines.short_lived import put, renewed
from tests.machines.writes import writing
from tests.waiting import eventually

LIFE = 240
"""The certificate lifetime in seconds."""
RENEWALS = 3
UNITS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "cluster-dns", "etcd")
LEFT_TO_OPERATORS = ("etcd/", "front-proxy-client", "apiserver-etcd-client")

SHORTER = f"""
unit=/etc/systemd/system/kube-controller-manager.service
[ -e $unit ] || exit 0
mkdir -p $unit.d /etc/systemd/system/renew-certificates.timer.d
start=$(sed -e ':a' -e '/\\\\$/{{N;s/\\\\\\n//;ta' -e '}}' $unit | grep ^ExecStart=)
printf '[Service]\\nExecStart=\\n%s --cluster-signing-duration={LIFE}s\\n' "$start" > $unit.d/short.conf
printf '[Timer]\\nOnActiveSec=1s\\nOnUnitInactiveSec=15s\\nAccuracySec=1s\\n' \
  > /etc/systemd/system/renew-certificates.timer.d/short.conf
systemctl daemon-reload
systemctl restart kube-controller-manager.service renew-certificates.timer
"""
"""Makes the masters sign with a lifetime of minutes and check several times per minute."""
AS_BEFORE = """
cd /etc/systemd/system
[ -e kube-controller-manager.service.d ] || exit 0
rm -r kube-controller-manager.service.d renew-certificates.timer.d
systemctl daemon-reload
systemctl restart kube-controller-manager.service renew-certificates.timer
"""


@contextlib.contextmanager
def signing_for_minutes(cluster: Operator, hosts: dict[int, str]) -> Iterator[None]:
    for number, address in hosts.items():
        on_host(cluster, number, SHORTER, address=address)
    try:
        yield
    finally:
        for number, address in hosts.items():
            on_host(cluster, number, AS_BEFORE, address=address)


def started(cluster: Operator, number: int, address: str) -> str:
    """Return the start time of each of a host's units."""
    units = " ".join(f"{unit}.service" for unit in UNITS)
    return on_host(
        cluster, number, f"systemctl show -p Id,ActiveEnterTimestampMonotonic,NRestarts {units}", address=address
    )


def shown(cluster: Operator) -> dict[tuple[str, str], float]:
    """Return (host, certificate) -> days left, for all certificates that hosts renew."""
    done = cluster.provision("certs", "status", NAME, "--json")
    certificates = [json.loads(line) for line in done.out.splitlines()]
    return {
        (certificate["host"], certificate["name"]): certificate["days_left"]
        for certificate in certificates
        if certificate["renewal"] in ("host", "request")
    }


@long_run
def test_short_lived_certificates_are_renewed_under_load_without_restarts(cluster: Operator) -> None:
    hosts = {
        int(node["metadata"]["name"].rpartition("-")[2]): address_of(node) for node in cluster.get("nodes")["items"]
    }
    pki, now = cluster.home / "clusters" / NAME / "pki", dt.datetime.now(dt.UTC)
    with signing_for_minutes(cluster, hosts):
        short = {
            number: renewed(pki, pki / "hosts" / f"{NAME}-{number}", now, dt.timedelta(seconds=LIFE), written=False)
            for number in hosts
        }
        for number, files in short.items():
            self_renewed = {path: pem for path, pem in files.items() if not path.startswith(LEFT_TO_OPERATORS)}
            on_host(cluster, number, put(self_renewed), address=hosts[number])
        before = {number: started(cluster, number, address) for number, address in hosts.items()}
        begun, requested, rejected = time.monotonic(), 0, []
        with writing(cluster.kubeconfig, rate=5) as writes:
            while time.monotonic() - begun < LIFE * (0.66 * RENEWALS + 0.4):
                for number in hosts:  # through an apiserver to each kubelet
                    done = cluster.try_kubectl("get", "--raw", f"/api/v1/nodes/{NAME}-{number}/proxy/healthz")
                    requested += 1
                    rejected += [done.err] if done.code else []
                time.sleep(3)

        assert rejected == []
        assert (writes.why, writes.lost) == ([], [])
        assert requested > 50
        assert {number: started(cluster, number, address) for number, address in hosts.items()} == before
        left = shown(cluster)
        assert len(left) >= 4 * len(hosts) + 6
        assert all(0 < days * 86400 <= LIFE for days in left.values()), left
        assert "Nothing to do" in cluster.provision("cluster", NAME).out

    assert cluster.provision("certs", "rotate", NAME).code == 0
    eventually(lambda: min(shown(cluster).values()) > 80, "they last again", timeout=60)
    assert cluster.provision("status", NAME).code == 0
