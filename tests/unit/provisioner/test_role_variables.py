"""The cgroup driver and the resolv.conf that a node gets, depending on what the host has."""

from pathlib import Path

import pytest

from provisioner.facts import collect_facts
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.settings.variables import cgroup_driver

NODE_RECORD = "var/lib/hanse/files/node.json"
UPSTREAMS = "run/systemd/resolve/resolv.conf"


def root_with(root: Path, files: dict[str, str]) -> str:
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content)
    return str(root)


@pytest.mark.parametrize(
    ("files", "version", "driver"),
    [
        ({}, 2, "systemd"),
        ({}, 1, "cgroupfs"),
        ({"var/lib/kubelet/config.yaml": "cgroupDriver: systemd\n"}, 1, "cgroupfs"),
        ({NODE_RECORD: "", "var/lib/kubelet/config.yaml": "maxPods: 110\n"}, 2, "cgroupfs"),
        ({NODE_RECORD: "", "var/lib/kubelet/config.yaml": "cgroupDriver: systemd\n"}, 2, "systemd"),
        ({NODE_RECORD: "", "etc/containerd/config.toml": "  SystemdCgroup = true\n"}, 2, "systemd"),
        ({NODE_RECORD: "", "sys/fs/cgroup/kubepods.slice/cpu.weight": ""}, 2, "systemd"),
    ],
    ids=["new v2", "new v1", "leftover", "existing", "installed", "one file damaged", "both files damaged"],
)
def test_new_cgroup_v2_nodes_use_systemd_and_existing_nodes_keep_their_driver(
    tmp_path: Path, files: dict[str, str], version: int, driver: str
) -> None:
    facts = HostFacts(cgroup_version=version, cgroup_driver=collect_facts.cgroup_driver(root_with(tmp_path, files)))

    assert cgroup_driver(facts) == driver


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"etc/resolv.conf": "# stub\nnameserver 127.0.0.53\noptions edns0\n", UPSTREAMS: ""}, f"/{UPSTREAMS}"),
        ({"etc/resolv.conf": "nameserver 192.0.2.1\n#nameserver 127.0.0.53\n", UPSTREAMS: ""}, "/etc/resolv.conf"),
        ({"etc/resolv.conf": "nameserver 127.0.0.53\n"}, "/etc/resolv.conf"),
        ({}, "/etc/resolv.conf"),
    ],
)
def test_pods_get_the_upstream_servers_of_systemd_resolved(
    tmp_path: Path, files: dict[str, str], expected: str
) -> None:
    assert collect_facts.pod_resolv_conf(root_with(tmp_path, files)) == expected


@pytest.mark.parametrize(
    ("enabled", "base", "expected"),
    [("Y", "include if exists <abstractions/base.d>", True), ("N", "<abstractions/base.d>", False), ("Y", "", False)],
)
def test_apparmor_rules_are_added_only_where_they_are_read(
    tmp_path: Path, enabled: str, base: str, expected: bool
) -> None:
    files = {"sys/module/apparmor/parameters/enabled": f"{enabled}\n", "etc/apparmor.d/abstractions/base": base}

    assert collect_facts.has_apparmor_drop_ins(root_with(tmp_path, files)) == expected
