"""The check that the machine tests use every command."""

import pytest

from tests.machines.commands import unused_commands


@pytest.mark.parametrize(
    ("argv", "used"),
    [
        ("/env/bin/python /env/bin/provision pools list prod", {"provision pools list"}),
        ("python -X utf8 /env/bin/federate status status", {"federate status"}),
        ("python -P -m federation dns plan", {"federate dns plan"}),
        ("python -m provisioner federation stop prod", {"provision federation stop"}),
        ("python -m provisioner certs status", {"provision certs status", "provision federation certs status"}),
        ("python -m provisioner pools add prod web --dry-run", set()),
        ("python -m provisioner pools", set()),
        ("python -m pip install pools", set()),
    ],
)
def test_a_command_line_uses_its_command(argv, used):
    assert set(unused_commands([])) - set(unused_commands([argv.split()])) == used
