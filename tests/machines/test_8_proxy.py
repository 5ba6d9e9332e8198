"""
A cluster that reaches the outside only through Tinyproxy.

No name of the outside resolves. The proxy passes every request to an S3 server on loopback.
"""

import contextlib
import ipaddress
import json
import re
import subprocess

import pytest

from inventory.settings.proxy import ENVIRONMENT
from tests import s3_server
from tests.kill_points.site import Site
from tests.long_runs import long_run
from tests.machines.conftest import WEB
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1200)]
NAME, PASSWORD = "proxied", "only-for-the-hosts"
S3 = "http://s3.outside.test:9000"
WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: outside}
webhooks:
- name: hook.outside.test
  clientConfig: {url: "https://hook.outside.test/"}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [podtemplates]}]
  admissionReviewVersions: [v1]
  sideEffects: None
"""
TEMPLATE = (
    "{apiVersion: v1, kind: PodTemplate, metadata: {name: a}, template: {spec: {containers: [{name: a, image: a}]}}}"
)


@contextlib.contextmanager
def tinyproxy(folder, address, upstream):
    """Yield the proxy's address, and a function that returns the requests in its log."""
    port, log = free_port(), folder / "proxy.log"
    (folder / "proxy.conf").write_text(
        f'Listen {address}\nPort {port}\nTimeout 60\nLogLevel Connect\nLogFile "{log}"\n'
        f"BasicAuth hosts {PASSWORD}\nBasicAuth tenants open\nUpstream http {upstream.removeprefix('http://')}\n"
    )
    with subprocess.Popen(["tinyproxy", "-d", "-c", folder / "proxy.conf"]) as proxy:
        try:
            eventually(log.exists, "Tinyproxy starts")
            yield f"{address}:{port}", lambda: [line for line in log.read_text().splitlines() if "Request (" in line]
        finally:
            proxy.kill()


@pytest.fixture
def site(operator):
    site = Site(operator.home, NAME)
    site.provision("destroy", NAME, "--purge")
    try:
        site.must("cluster", NAME, "--nodes=1", "--no-merge")
        yield site
    finally:
        site.provision("destroy", NAME, "--purge")


def test_services_reach_the_outside_through_the_proxy_and_the_cluster_directly(site, tmp_path, monkeypatch):
    host = site.objects("nodes")[0]["status"]["addresses"][0]["address"]
    gateway = str(ipaddress.ip_network(f"{host}/24", strict=False)[1])
    with s3_server.seaweedfs(tmp_path, "127.0.0.1") as s3, tinyproxy(tmp_path, gateway, s3) as (proxy, requests):
        settings = {
            "machines": {"count": 1},
            "proxy": {"url": f"http://hosts:{PASSWORD}@{proxy}", "tenant_url": f"http://tenants:open@{proxy}"},
            "etcd": {"offsite": s3_server.offsite_settings(tmp_path, S3)},
            "logs": {"to": "loki://logs.outside.test"},
        }
        (inventory := tmp_path / "proxied.yaml").write_text(json.dumps(settings))
        own = {"HTTP_PROXY": f"http://tenants:open@{proxy}", "RESTIC_PASSWORD": "a password"}
        for name, value in (s3_server.ENVIRONMENT | own).items():
            monkeypatch.setenv(name, value)

        changed = site.must("cluster", NAME, f"--inventory={inventory}", "--no-merge")
        assert "Nothing to do" in site.must("cluster", NAME, "--no-merge").out

        site.kubectl("run", "pulled", "--image=registry.outside.test/app:1")
        site.kubectl("apply", "-f", "-", stdin=WEBHOOK)
        site.on_host(host, "set -e; systemctl start etcd-snapshot; systemctl start etcd-offsite")
        site.kubectl("create", "namespace", "shop")
        site.must("backup", "create", NAME, "--namespace=shop", f"--repository=s3:{S3}/{s3_server.BUCKET}/apps")
        with pytest.raises(AssertionError, match="failed calling webhook") as rejection:
            site.kubectl("create", "-f", "-", stdin=TEMPLATE)
        updates = site.provision("os-update", NAME, "--dry-run")
        for wanted in ("registry.outside.test:443", "hook.outside.test:443"):
            eventually(lambda wanted=wanted: wanted in str(requests()), f"a request for {wanted}")

        for_packages = [line for line in requests() if ".outside.test" not in line]
        assert for_packages, updates.err
        assert not re.search(rf"{re.escape(host)}\b|10\.(96|244)\.|127\.0\.0\.1|\.svc", str(for_packages))
        manager = "cat /proc/$(systemctl show -P MainPID kube-controller-manager)/environ"
        assert f"HTTPS_PROXY=http://hosts:{PASSWORD}@" in site.on_host(host, manager)
        site.kubectl("run", "talker", f"--image={WEB}", "--restart=Never", "--command", "--", "echo", "a line")
        eventually(lambda: "logs.outside.test" in str(requests()), "a request of the log shipper")

    public = "find /etc /run/systemd /var/lib/hanse /var/log -type f -perm -o=r -exec grep -l PASSWORD {} + ; true"
    assert site.on_host(host, public.replace("PASSWORD", PASSWORD)) == ""
    assert site.on_host(host, f"stat -c '%a %U' {ENVIRONMENT}") == "600 root\n"
    shown = site.on_host(host, "journalctl -o cat; cat /proc/[0-9]*/cmdline; systemctl show '*'; true")
    shown += site.kubectl("get", "events,pods", "-A", "-o", "yaml")
    assert PASSWORD not in f"{shown}{changed.out}{changed.err}{updates.out}{updates.err}{rejection.value}"
    tenant = ("get", "secret", "hanse-proxy", "--as=system:serviceaccount:shop:default")
    site.kubectl(*tenant, "--namespace=kube-public")
    with pytest.raises(AssertionError, match="Forbidden"):
        site.kubectl(*tenant, "--namespace=kube-system")
