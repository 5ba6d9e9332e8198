"""
One cluster with many settings, which several operators work on. The tests run in order.

It is created from an inventory in kubespray's layout, with a password and hooks. Its settings are changed, broken and
removed. Operators with separate state directories then share, import, adopt and recover it.
"""

import dataclasses
import datetime as dt
import gzip
import ipaddress

import pytest

from cluster.pki.authority import make_authority
from provisioner.bundle.debian.fetch import unpack_packages
from tests.machines import site_services
from tests.machines.configured.story import MASTER, NAME, PLAYBOOK, TEMPLATE_TEXT, WORKER
from tests.machines.separate_operators import new_operators
from tests.machines.site_services import LOGIN, PLAIN_PORT, TLS_PORT, send, sleeper
from tests.machines.sites import plain_site


@pytest.fixture(scope="package")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp(NAME)
    (folder / "record.yml").write_text(PLAYBOOK)
    return folder


@pytest.fixture(scope="package")
def people(operator, folder):
    passphrase = folder / "passphrase"
    passphrase.touch(0o600)
    passphrase.write_text("a passphrase for the test\n")
    env = {
        "HANSE_STATE_PASSPHRASE_FILE": str(passphrase),
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    with new_operators(operator, NAME, 6, env) as operators:
        yield operators


@pytest.fixture(scope="package")
def site(operator, people, folder):
    """It runs its commands as the first of the people."""
    with plain_site(operator, NAME, 2, folder) as created:
        yield dataclasses.replace(created, operator=dataclasses.replace(operator, home=people[0].home))


@pytest.fixture(scope="package")
def gateway(site):
    """The address of this machine on the hosts' network, for which the site's certificate is valid too."""
    address = str(ipaddress.ip_network(f"{site.address(MASTER)}/24", strict=False)[1])
    site_services.write_certificates(site.folder, address, site.address(MASTER))
    return address


@pytest.fixture(scope="package")
def issuer(site, gateway):
    with site_services.oidc_provider(gateway, site.folder) as url:
        yield url


@pytest.fixture(scope="package")
def proxy(site, gateway):
    with site_services.http_proxy(gateway, site.address(MASTER)) as served:
        yield served


@pytest.fixture(scope="package")
def registry(site, gateway, tmp_path_factory):
    """The addresses of the registry with TLS and a login, and of the one without. Also installs crun on the worker."""
    root = tmp_path_factory.mktemp("packages")
    unpack_packages({"trixie": ["crun", "libyajl2", "docker-registry"]}, tmp_path_factory.mktemp("downloads"), root)
    site_services.start_registry(site.hosts, MASTER, root / "usr/bin/docker-registry", site.folder)
    send(site.hosts, WORKER, "/usr/bin/crun", (root / "usr/bin/crun").read_bytes())
    send(site.hosts, WORKER, "/usr/lib/libyajl.so.2", next(root.rglob("libyajl.so.2")).read_bytes())
    site.hosts.sh(WORKER, "echo 127.0.0.1 origin.test >> /etc/hosts")  # nothing listens there
    return f"{site.address(MASTER)}:{TLS_PORT}", f"{site.address(MASTER)}:{PLAIN_PORT}"


@pytest.fixture(scope="package")
def bare(site):
    """The inventory with only the settings that cannot change."""
    for number in (MASTER, WORKER):
        # These two are the only directories of a local machine that are not on an overlay.
        site.hosts.sh(
            number,
            "set -e; mkdir /data; mount --bind /var/lib/containerd /data; umount /var/lib/containerd /var/lib/etcd",
        )
    directories = {name: f"/data/{name}" for name in ("containerd", "kubelet", "etcd")}
    # The tests turn DenyServiceExternalIPs on and off through `admission`.
    hardening = {"deny_external_ips": False}
    network = {"service_cidr": "10.233.0.0/18", "pod_cidr": "10.233.64.0/18"}  # kubespray's
    return {"hosts": [{}, {}], "data_directories": directories, "hardening": hardening, "network": network}


@pytest.fixture(scope="package")
def first(site, bare, registry, issuer, proxy):
    secure, plain = registry
    own_ca = make_authority("site cluster CA", now=dt.datetime.now(dt.UTC))
    files = {
        "own-ca.crt": own_ca.certificate_pem,
        "own-ca.key": own_ca.key_pem,
        "login": f"{':'.join(LOGIN)}\r\n".encode(),
        "token": b"first secret",
        "first.tar": sleeper("air-gap.test/first:1"),
        "second.tar.gz": gzip.compress(sleeper("air-gap.test/second:1")),
        "abac.jsonl": b'{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", '
        b'"spec": {"user": "reader", "namespace": "default", "resource": "pods", "readonly": true}}',
        "policy.yaml": b"{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Request, verbs: [create]}]}",
    }
    for name, content in files.items():
        (site.folder / name).write_bytes(content)
    return {
        **bare,
        "registries": {
            secure: {"ca": "site-ca.crt", "credentials": "login"},
            plain: {"insecure": True},
            "origin.test": {"mirrors": [f"https://{secure}"]},
        },
        "pull_proxy": {"url": proxy[0], "no_proxy": [plain, "origin.test"]},
        "image_archives": ["first.tar"],
        "control_plane": {
            "ca": {"certificate": "own-ca.crt", "key": "own-ca.key"},
            "oidc": {
                "issuer_url": issuer,
                "client_id": "hanse",
                "ca": "site-ca.crt",
                "username_prefix": 'a "b" {{ 6 * 7 }} $HOME %h\\:',
                "groups_claim": "groups",
            },
            "admission": {"enable": ["DenyServiceExternalIPs"]},
            "pod_security": "baseline",
            "abac_policy": "abac.jsonl",
            "extra_args": {
                "apiserver": {"service-node-port-range": "20000-20100"},
                "controller_manager": {"terminated-pod-gc-threshold": 100},
                "scheduler": {"leader-elect-lease-duration": "20s"},
                "etcd": {"snapshot-count": 5000},
            },
        },
        "kubelet": {"maxPods": 50, "systemReserved": {"cpu": "100m"}},
        "extra_args": {"kubelet": {"sync-frequency": "30s"}, "kube_proxy": {"v": 2}},
        "sysctls": {"net.core.somaxconn": 1234},
        "files": [
            {"path": "/etc/site/note", "content": TEMPLATE_TEXT},
            {"path": "/etc/site/token", "source": "token", "mode": "0600"},
        ],
        "groups": {"fast": {"kubelet": {"maxPods": 60}, "runtimes": {"crun": {"binary": "/usr/bin/crun"}}}},
        "hosts": [
            {},
            {
                "groups": ["fast"],
                "kubelet": {"evictionHard": {"memory.available": "50Mi"}},
                "labels": {"node-role.kubernetes.io/worker": "", "tier": "a"},
                "taints": ["dedicated=a:PreferNoSchedule"],
            },
        ],
    }
