"""The rules that the cloud simulations enforce are complete, and the IAM policies allow nothing beyond them."""

import json
import pathlib
import tomllib

import botocore.session
import pytest

import provisioner.machines.aws as aws_package
from provisioner.machines.aws.autoscaler_user import autoscaler_policy
from provisioner.machines.aws.identity import control_policy
from provisioner.machines.aws.permissions import _ACTIONS
from tests.clouds.iam import is_allowed

DATA = pathlib.Path(__file__).parents[2] / "clouds"
AWS = tomllib.loads((DATA / "aws_calls.toml").read_text())
HETZNER = tomllib.loads((DATA / "hetzner_calls.toml").read_text())
CALLS = {f"{service}:{call}": rules for service in AWS.keys() - {"sources"} for call, rules in AWS[service].items()}
POLICY = json.loads((pathlib.Path(aws_package.__path__[0]) / "policy.json").read_text())
IMPLIED = {"ec2:CreateTags", "iam:TagRole", "iam:TagInstanceProfile", "iam:PassRole", "iam:CreateServiceLinkedRole"}


def actions_of(policy: dict) -> set[str]:
    return {action for statement in policy["Statement"] for action in statement["Action"]}


def test_each_rule_names_its_sources() -> None:
    for action, rules in CALLS.items():
        assert {*rules.get("sources", ())} <= AWS["sources"].keys(), action
        assert rules.get("sources") or not rules.keys() & {"requires", "late", "repeated", "linked"}, action
    for call, rules in HETZNER["calls"].items():
        assert set() < {*rules["sources"]} <= HETZNER["sources"].keys(), call


@pytest.mark.parametrize(("prefix", "service"), [("ec2", "ec2"), ("elasticloadbalancing", "elbv2")])
def test_calls_that_the_api_paginates_are_split_into_pages(prefix: str, service: str) -> None:
    paginated = botocore.session.get_session().get_paginator_model(service)._paginator_config
    for call, rules in AWS[prefix].items():
        assert rules.get("pages") == paginated.get(call, {}).get("result_key"), call


def test_policies_allow_exactly_the_audited_calls() -> None:
    first_use = {action for rules in CALLS.values() for action in rules.get("linked", {}).get("also", ())}

    allowed = actions_of(POLICY) | actions_of(control_policy("one"))
    allowed -= {action for action in allowed if action.startswith("kms:")}  # EC2 makes these calls

    assert allowed == CALLS.keys() - {"sts:GetCallerIdentity"} | IMPLIED | first_use
    assert {action for listed in _ACTIONS.values() for action in listed.split()} <= actions_of(POLICY)


@pytest.mark.parametrize("action", ["iam:PassRole", "iam:PutRolePolicy", "iam:CreateRole"])
def test_operator_can_change_only_the_roles_of_clusters(action: str) -> None:
    assert is_allowed([POLICY], action, "arn:aws:iam::1:role/hanse-0123", {})
    assert not is_allowed([POLICY], action, "arn:aws:iam::1:role/admin", {})


def test_keys_can_be_used_only_through_ec2() -> None:
    for policy in (POLICY, autoscaler_policy("aws", "prod", "0")):
        assert is_allowed([policy], "kms:CreateGrant", "*", {"kms:ViaService": "ec2.eu-west-1.amazonaws.com"})
        assert not is_allowed([policy], "kms:Decrypt", "*", {"kms:ViaService": "s3.eu-west-1.amazonaws.com"})
        assert not is_allowed([policy], "kms:Decrypt", "*", {})
