"""What earlier installations and hardening leave on a host: variables, drop-ins and closed directories."""

import os
import subprocess
import sys

from provisioner.preflight import examine_host
from provisioner.transports import host_agent


def test_commands_do_not_get_the_logins_settings_for_etcdctl():
    login = {"PATH": os.environ["PATH"], "ETCDCTL_ENDPOINTS": "https://127.0.0.1:2379", "OTHER": "kept"}

    done = subprocess.run(
        [sys.executable, "-I", host_agent.__file__, "--", "env"], env=login, capture_output=True, check=True
    )

    assert b"OTHER=kept" in done.stdout
    assert b"ETCDCTL" not in done.stdout


def test_only_drop_ins_in_effect_that_replace_the_command_are_found(tmp_path):
    command = "[Service]\nExecStart=\nExecStart=/usr/bin/kubelet\n"
    files = {"lib/10-kubeadm": command, "lib/20-masked": command, "etc/20-masked": "", "etc/30-limit": "ExecStartPre=a"}
    for name, content in files.items():
        path = tmp_path / f"{name}.conf".replace("/", "/kubelet.service.d/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)

    found = examine_host.overriding_drop_ins("kubelet", (f"{tmp_path}/lib", f"{tmp_path}/etc"))

    assert found == [f"{tmp_path}/lib/kubelet.service.d/10-kubeadm.conf"]


def test_a_closed_directory_is_found_through_a_link(tmp_path):
    (tmp_path / "disk").mkdir(mode=0o750)
    (tmp_path / "etcd").symlink_to(tmp_path / "disk/etcd")

    assert str(tmp_path / "disk") in examine_host.closed_parents([str(tmp_path / "etcd")])
