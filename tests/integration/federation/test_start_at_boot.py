"""The systemd unit that starts a local federation after a reboot, checked with systemd's own tools."""

import subprocess

from federation.host.home import FederationConfig, Home
from federation.host.lifecycle import boot


def test_the_unit_is_valid_and_is_enabled_until_the_operator_opts_out(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / 'my "home" 100%'))
    home = Home("prod")
    home.write(FederationConfig("prod", "fed.example.com"))
    units = tmp_path / "root" / "etc" / "systemd" / "system"
    monkeypatch.setattr(boot, "SYSTEMD_MARK", tmp_path / "missing")
    monkeypatch.setattr(
        boot, "_manager", lambda: boot.Manager(units, (f"--root={tmp_path / 'root'}",), "multi-user.target")
    )
    assert boot.configure(home, True) == "this host does not run systemd"
    monkeypatch.setattr(boot, "SYSTEMD_MARK", tmp_path)

    assert (boot.configure(home, True), boot.is_enabled(home)) == ("", True)
    verified = subprocess.run(
        ["systemd-analyze", "verify", units / boot.unit_name(home)], capture_output=True, text=True, check=False
    )
    assert (verified.returncode, boot.unit_name(home) in verified.stderr) == (0, False), verified.stderr
    for choice in (False, None):
        assert (boot.configure(home, choice), boot.is_enabled(home)) == ("", False)
