"""The `--config` file: its effects and its validation errors."""

import pathlib
import re

import pytest
import yaml

from cluster.scheduler.__main__ import parse
from cluster.scheduler.configuration import Configuration, read_configuration

HEAD = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}


@pytest.fixture
def file(tmp_path: pathlib.Path):
    def write(text: str) -> str:
        path = tmp_path / "a scheduler's.yaml"
        path.write_text(yaml.safe_dump({**HEAD, **(yaml.safe_load(text) or {})}))
        return str(path)

    return write


def test_an_empty_file_is_the_default(file) -> None:
    (profile,) = read_configuration(file("")).profiles
    (default,) = Configuration().profiles

    assert (profile.name, profile.filters, profile.weights) == (default.name, default.filters, default.weights)
    assert (profile.strategy, profile.default_spreads) == (default.strategy, default.default_spreads)


def test_profiles_differ_and_inherit(file) -> None:
    text = """
    percentageOfNodesToScore: 30
    podInitialBackoffSeconds: 2
    podMaxBackoffSeconds: 60
    profiles:
    - schedulerName: default-scheduler
    - schedulerName: packer
      percentageOfNodesToScore: 100
      plugins:
        score:
          disabled: [{name: PodTopologySpread}]
          enabled: [{name: NodeResourcesFit, weight: 5}]
    """
    configuration = read_configuration(file(text))
    plain, packer = configuration.profiles

    assert (configuration.first_backoff, configuration.last_backoff) == (2, 60)
    assert (plain.name, plain.nodes_to_score, plain.weights["NodeResourcesFit"]) == ("default-scheduler", 30, 1)
    assert (packer.name, packer.nodes_to_score, packer.weights["NodeResourcesFit"]) == ("packer", 100, 5)
    assert "PodTopologySpread" not in packer.weights
    assert "PodTopologySpread" in packer.filters


def test_all_plugins_disabled_except_the_listed_ones(file) -> None:
    text = """
    profiles:
    - plugins:
        multiPoint:
          disabled: [{name: "*"}]
          enabled: [{name: PrioritySort}, {name: SchedulingGates}, {name: DefaultBinder}, {name: NodeResourcesFit}]
    """
    (profile,) = read_configuration(file(text)).profiles

    assert profile.filters == {"NodeResourcesFit"}
    assert profile.weights == {"NodeResourcesFit": 1}
    assert not profile.preempts


REFUSED = {
    "profiles: [{plugins: {filter: {enabled: [{name: Coscheduling}]}}}]": (
        'profiles[0].plugins.filter.enabled[0].name: Unsupported value: "Coscheduling": supported values: '
    ),
    "profiles: [{plugins: {filter: {enabled: [{name: ImageLocality}]}}}]": (
        'profiles[0].plugins.filter.enabled[0].name: Invalid value: "ImageLocality": does not implement filter'
    ),
    "profiles: [{plugins: {bind: {disabled: [{name: DefaultBinder}]}}}]": (
        'profiles[0].plugins.bind: Invalid value: "DefaultBinder": cannot be disabled'
    ),
    "profiles: [{plugins: {preFilter: {disabled: [{name: NodePorts}]}}}]": (
        'profiles[0].plugins.preFilter: Invalid value: "NodePorts": is disabled here but enabled at filter'
    ),
    "profiles: [{schedulerName: a}, {schedulerName: a}]": 'profiles[1].schedulerName: Duplicate value: "a"',
    "profiles: [{schedulerName: a}, {}]": "profiles[1].schedulerName: Required value",
    "profiles: [{scheduler: a}]": 'profiles[0].scheduler: unknown field "scheduler"',
    "percentageOfNodesToScore: 101": "percentageOfNodesToScore: Invalid value: 101: not in valid range [0-100]",
    "podInitialBackoffSeconds: 0": "podInitialBackoffSeconds: Invalid value: 0: must be greater than 0",
    "podMaxBackoffSeconds: 0": "podMaxBackoffSeconds: Invalid value: 0: must be greater than or equal to",
    'extenders: [{urlPrefix: "http://127.0.0.1:1"}]': "extenders: Forbidden: scheduler extenders are not supported",
    "profiles: [{pluginConfig: [{name: Unknown}]}]": 'pluginConfig[0].name: Unsupported value: "Unknown"',
    "profiles: [{pluginConfig: [{name: InterPodAffinity, args: {hardPodAffinityWeight: 101}}]}]": (
        "pluginConfig[0].args.hardPodAffinityWeight: Invalid value: 101: not in valid range [0, 100]"
    ),
    "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: Best}}}]}]": (
        'args.scoringStrategy.type: Unsupported value: "Best": supported values: '
    ),
    "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {kind: NodeAffinityArgs}}]}]": (
        "must be kubescheduler.config.k8s.io/v1, kind NodeResourcesFitArgs"
    ),
    "profiles: [{pluginConfig: [{name: PodTopologySpread, args: {defaultConstraints: [{maxSkew: 1}]}}]}]": (
        'args.defaultingType: Invalid value: "System": when .defaultConstraints are not empty'
    ),
}


@pytest.mark.parametrize("text", REFUSED)
def test_invalid_file_is_rejected_with_the_field_path(text: str, file) -> None:
    with pytest.raises(ValueError, match=re.escape(REFUSED[text])):
        read_configuration(file(text))


def test_flags_win_over_the_file(file, capsys: pytest.CaptureFixture[str]) -> None:
    path = file(
        """
        parallelism: 8
        clientConnection: {kubeconfig: /etc/from-the-file, qps: 100}
        leaderElection: {leaderElect: false, leaseDuration: 30s, resourceName: mine}
        """
    )

    options, _ = parse([f"--config={path}", "--leader-elect-resource-name=typed"])

    assert (options.kubeconfig, options.leader_elect) == ("/etc/from-the-file", False)
    assert (options.leader_elect_lease_duration, options.leader_elect_resource_name) == (30, "typed")
    assert "have no effect: parallelism, clientConnection.qps" in capsys.readouterr().err


def test_invalid_file_exits_with_its_errors(file, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        parse(["--kubeconfig=x", f"--config={file('profiles: [{plugins: {score: {enabled: [{name: X}]}}}]')}"])

    assert ended.value.code == 2
    assert 'Unsupported value: "X"' in capsys.readouterr().err
