"""Finding the commands that a test runs in its source."""

import pytest

from tests.machines.commands import command_lines, unused_commands


@pytest.mark.parametrize(
    ("source", "used"),
    [
        ("cluster.provision('pools', 'list', NAME)", {"provision pools list"}),
        ("federate(trial, 'status', 'status')", {"federate status"}),
        ("def test():\n words = ('dns', 'status')\n trial.try_federate(*words)", {"federate dns status"}),
        ("federation.must('stop', 'NAME')", {"provision federation stop"}),
        ("site.must('certs', 'status')", {"provision certs status", "provision federation certs status"}),
        ("pools(site, 'update', 'web')", {"provision pools update"}),
        ("run([str(BIN / 'provision'), 'pools', 'list'])", {"provision pools list"}),
        ("terminal.run(f'federate stop {NAME}; federate status')", {"federate stop", "federate status"}),
        ("STOP = '(cd; federate stop {})'\ndef test(): terminal.run(STOP.format(NAME))", {"federate stop"}),
        ("cluster.provision('pools', 'add', NAME, '--dry-run')", set()),
        ("cluster.provision('pools', verb)", set()),
        ("cluster.kubectl('pools', 'list')", set()),
        ("terminal.run('echo federate stop')", set()),
        ("assert 'federate stop prod' in output", set()),
        ("assert advice == ['federate', 'stop']", set()),
        ("# federate('stop')", set()),
    ],
)
def test_a_command_counts_only_where_a_test_runs_it(source, used):
    assert set(unused_commands([])) - set(unused_commands(command_lines(source))) == used
