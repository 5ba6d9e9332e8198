"""Reverse path filtering on a host whose distribution makes every interface strict, with the real systemd-sysctl."""

import json
import subprocess
import sys

import pytest
import yaml

from provisioner.bundle.templates import PLAYBOOKS

pytestmark = pytest.mark.needs_root

STRICT = "net.ipv4.conf.default.rp_filter = 1\nnet.ipv4.conf.*.rp_filter = 1\n-net.ipv4.conf.all.rp_filter\n"
SCRIPT = """
import json, pathlib, sys
from cluster.kube_proxy import inventory_sysctls
from cluster.kube_proxy.pod_network.links import relax_reverse_path_filter

inventory_sysctls.FILE = pathlib.Path(sys.argv[1])
changed = [relax_reverse_path_filter() for _ in range(2)]
values = {name: int(pathlib.Path(f"/proc/sys/net/ipv4/conf/{name}/rp_filter").read_text()) for name in ("one", "two")}
print(json.dumps([changed, values]))
"""


def relaxed(tmp_path, setup):
    """Return the result of two repairs in a new network namespace, and the values of its interfaces afterwards."""
    (tmp_path / "50-vendor.conf").write_text(STRICT)
    script = f'cd {tmp_path}; ip link add one type veth peer name two; {setup}; exec "$@"'
    argv = ["unshare", "--net", "sh", "-ec", script, "sh", sys.executable, "-c", SCRIPT, str(tmp_path / "99-own.conf")]
    return json.loads(subprocess.run(argv, capture_output=True, check=True).stdout)


def test_kube_proxy_relaxes_each_interface_except_one_from_the_inventory(tmp_path):
    (tmp_path / "99-own.conf").write_text("net.ipv4.conf.two.rp_filter = 1\n")

    result = relaxed(tmp_path, "/lib/systemd/systemd-sysctl $PWD/99-own.conf; /lib/systemd/systemd-sysctl $PWD/50-*")

    assert result == [[True, False], {"one": 0, "two": 1}]


def test_the_hosts_own_settings_override_the_pattern_of_the_distribution(tmp_path):
    settings = yaml.safe_load((PLAYBOOKS / "roles/host_baseline/defaults/main.yml").read_text())["host_baseline_sysctl"]
    (tmp_path / "90-hanse.conf").write_text("".join(f"{key} = {value}\n" for key, value in settings.items()))

    result = relaxed(tmp_path, "/lib/systemd/systemd-sysctl --prefix=/net/ipv4/conf $PWD/*.conf")

    assert result == [[False, False], {"one": 0, "two": 0}]
