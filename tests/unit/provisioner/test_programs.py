"""All missing programs are reported together, with the command that installs them."""

import os
import shutil

import pytest

from provisioner.errors import HostUnfitError
from provisioner.machines import programs


def test_all_missing_programs_are_reported_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(shutil, "which", lambda program: "/bin/mount" if program == "mount" else None)

    command = "`apt-get install iproute2 mmdebstrap nftables openssh-client systemd-container tar`"
    with pytest.raises(HostUnfitError, match=command):
        programs.require_programs()
    with pytest.raises(HostUnfitError, match="`apt-get install openssh-client`"):
        programs.require_ssh()
