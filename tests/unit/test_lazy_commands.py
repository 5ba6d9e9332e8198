"""Command groups import commands on first use, and their summaries match the commands' own help."""

import os
import subprocess
import sys

import click
import pytest
from click.testing import CliRunner

from cluster.cli_support.lazy_commands import LazyGroup
from federation.cli import federate
from provisioner.cli import in_federation_group, provision

GROUPS = [federate, provision]


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: str(group.name))
def test_summaries_match_command_help(group: LazyGroup) -> None:
    context = click.Context(group)
    for name, row in group.lazy.items():
        command = group.get_command(context, name)
        assert command is not None
        assert " ".join((command.help or "").split()).startswith(row.help), name


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: str(group.name))
def test_help_names_every_command(group: LazyGroup) -> None:
    shown = CliRunner().invoke(group, ["--help"]).output
    assert all(f"  {name} " in shown for name, row in group.lazy.items() if row.section)


def test_help_imports_no_command() -> None:
    requested = (
        "import sys; from click.testing import CliRunner; from federation.cli import federate; "
        "assert CliRunner().invoke(federate, ['--help']).exit_code == 0; "
        "print([name for name in sys.modules if name.startswith('federation.')])"
    )
    output = subprocess.run([sys.executable, "-c", requested], capture_output=True, text=True, check=True)
    assert output.stdout.strip() == "['federation.cli']"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("nodes remove --federation prod a --dead", "federation nodes remove prod a --dead"),
        ("status --json --federation=prod", "federation status prod --json"),
        ("--federation prod cluster", "federation init prod"),
        ("machines start --federation prod a", "federation start prod a"),
        ("status prod", "status prod"),
    ],
)
def test_federation_option_selects_the_hosts_of_a_federation(typed, meant):
    assert in_federation_group(typed.split()) == meant.split()


@pytest.mark.parametrize(
    ("group", "typed", "message"),
    [
        (provision, "pools list --federation prod", "only these commands take --federation"),
        (provision, "status --federation --json", "needs the name"),
        (provision, "etcd restore dev --on-new-hosts --without a", "--without cannot be used with --on-new-hosts"),
        (provision, "etcd restore dev --inventory a", "--inventory cannot be used with a restore without"),
        (provision, "etcd repair dev --defragment --dry-run", "--dry-run cannot be used with --defragment"),
        (federate, "stop --federation unknown", "unknown"),
    ],
)
def test_options_that_have_no_effect_are_rejected(group, typed, message, tmp_path):
    rejected = CliRunner().invoke(group, typed.split(), env={"HANSE_HOME": str(tmp_path)})

    assert (rejected.exit_code, message in rejected.output) == (2, True), rejected.output


def test_unknown_command_is_rejected() -> None:
    rejected = CliRunner().invoke(federate, ["marry"])
    assert rejected.exit_code == 2
    assert "No such command 'marry'" in rejected.output


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: str(group.name))
def test_group_exposes_commands_like_a_click_group(group: LazyGroup) -> None:
    assert sorted(group.commands) == sorted(group.lazy)
    assert all(isinstance(command, click.Command) for command in group.commands.values())


@pytest.mark.parametrize("ca_file", [None, "/etc/own-ca.pem"])
def test_importing_a_command_keeps_the_operators_ca_file(ca_file: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if ca_file:
        monkeypatch.setenv("SSL_CERT_FILE", ca_file)

    provision.get_command(click.Context(provision), "schema")

    assert os.environ.get("SSL_CERT_FILE") == ca_file


def test_provision_cluster_does_not_import_what_only_builds_and_federations_need() -> None:
    requested = "import sys, provisioner.cli.cluster; print(sorted({'dns', 'elftools', 'boto3'} & set(sys.modules)))"
    output = subprocess.run([sys.executable, "-c", requested], capture_output=True, text=True, check=True)
    assert output.stdout.strip() == "[]"
