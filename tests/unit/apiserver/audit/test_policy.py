"""Tests audit policy matching and validation."""

import re

import pytest

from cluster.apiserver.audit import policy
from cluster.apiserver.audit.policy import Level, Stage
from cluster.apiserver.requests import ANONYMOUS, Attributes, UserInfo

ALICE = UserInfo("alice", ("dev", "system:authenticated"))
HEAD = "apiVersion: audit.k8s.io/v1\nkind: Policy\n"


def loaded(rules: str, head: str = HEAD) -> policy.Policy:
    return policy.load(f"{head}rules:\n{rules}\n".encode(), "policy.yaml")


def pods(verb: str = "get", **attributes: str) -> Attributes:
    return Attributes(ALICE, verb, **{"version": "v1", "resource": "pods", "namespace": "shop", **attributes})


@pytest.mark.parametrize(
    ("rule", "attributes", "fits"),
    [
        ("users: [alice]", pods(), True),
        ("users: [bob]", pods(), False),
        ("userGroups: [dev, ops]", pods(), True),
        ("userGroups: [ops]", pods(), False),
        ("verbs: [get, list]", pods(), True),
        ("verbs: [delete]", pods(), False),
        ("namespaces: [shop]", pods(), True),
        ("namespaces: [kube-system]", pods(), False),
        ("namespaces: ['']", pods(resource="nodes", namespace=""), True),
        ("namespaces: [shop]", Attributes(ALICE, "get", path="/healthz"), False),
        ("resources: [{group: '', resources: [pods]}]", pods(), True),
        ("resources: [{group: apps, resources: [pods]}]", pods(), False),
        ("resources: [{group: ''}]", pods(subresource="log"), True),
        ("resources: [{group: '', resources: [pods]}]", pods(subresource="log"), False),
        ("resources: [{group: '', resources: [pods/log]}]", pods(subresource="log"), True),
        ("resources: [{group: '', resources: ['pods/*']}]", pods(subresource="log"), True),
        ("resources: [{group: '', resources: ['*/log']}]", pods(subresource="log"), True),
        ("resources: [{group: '', resources: ['*/status']}]", pods(subresource="log"), False),
        ("resources: [{group: '', resources: ['*']}]", pods(subresource="log"), True),
        ("resources: [{group: '', resources: [pods], resourceNames: [a]}]", pods(name="a"), True),
        ("resources: [{group: '', resources: [pods], resourceNames: [a]}]", pods(name="b"), False),
        ("nonResourceURLs: ['/healthz*']", Attributes(ALICE, "get", path="/healthz/etcd"), True),
        ("nonResourceURLs: [/healthz]", Attributes(ALICE, "get", path="/healthz/etcd"), False),
        ("nonResourceURLs: ['*']", Attributes(ALICE, "get", path="/version"), True),
        ("nonResourceURLs: ['*']", pods(), False),
        ("verbs: []", pods(), True),
    ],
)
def test_rule_matching_agrees_with_upstream(rule: str, attributes: Attributes, *, fits: bool) -> None:
    decided = loaded(f"- level: Metadata\n  {rule}").decide(attributes)
    assert (decided.level == Level.METADATA) is fits


def test_first_matching_rule_applies_and_default_is_none() -> None:
    audit_policy = loaded("- {level: None, verbs: [watch]}\n- {level: Request, users: [alice]}")
    assert audit_policy.decide(pods("watch")).level == Level.NONE
    assert audit_policy.decide(pods()).level == Level.REQUEST
    assert audit_policy.decide(Attributes(ANONYMOUS, "get", path="/")).level == Level.NONE


def test_user_rules_do_not_match_failed_authentication() -> None:
    audit_policy = loaded("- {level: Request, userGroups: ['system:unauthenticated']}\n- {level: Metadata}")
    requested = Attributes(ANONYMOUS, "get", path="/")
    assert audit_policy.decide(requested, known=True).level == Level.REQUEST
    assert audit_policy.decide(requested, known=False).level == Level.METADATA


def test_stages_and_managed_fields_are_omitted_by_policy_or_rule() -> None:
    head = f"{HEAD}omitStages: [RequestReceived]\nomitManagedFields: true\n"
    audit_policy = loaded(
        "- {level: Request, users: [alice], omitStages: [Panic], omitManagedFields: false}\n- {level: Metadata}", head
    )
    first, second = audit_policy.decide(pods()), audit_policy.decide(Attributes(ANONYMOUS, "get"))
    assert first.omitted == {Stage.REQUEST_RECEIVED, Stage.PANIC}
    assert (first.omit_managed_fields, second.omit_managed_fields) == (False, True)


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("kind: Other", 'no kind "Other" is registered'),
        ("kind: Policy\napiVersion: audit.k8s.io/v1beta1", 'for version "audit.k8s.io/v1beta1"'),
        (HEAD, "loaded illegal policy with 0 rules"),
        (f"{HEAD}rules: [{{}}]", "rules[0].level: Required value"),
        (f"{HEAD}rules: [{{level: All}}]", 'rules[0].level: Unsupported value: "All": supported values: "None"'),
        (f"{HEAD}rules: [{{level: None, verb: [get]}}]", 'rules[0].verb: unknown field "verb"'),
        (f"{HEAD}rules: [{{level: None, nonResourceURLs: [a]}}]", "must begin with a '/' character"),
        (f"{HEAD}rules: [{{level: None, nonResourceURLs: ['/a*b']}}]", "must be the final character of the rule"),
        (
            f"{HEAD}rules: [{{level: None, nonResourceURLs: [/a], namespaces: [b]}}]",
            "rules cannot apply to both regular resources and non-resource URLs",
        ),
        (f"{HEAD}rules: [{{level: None, resources: [{{group: a/v1}}]}}]", "rules[0].resources[0].group: Invalid value"),
        (
            f"{HEAD}rules: [{{level: None, resources: [{{resourceNames: [x]}}]}}]",
            "using resourceNames requires at least one resource",
        ),
        (f"{HEAD}rules: [{{level: None, omitStages: [Never]}}]", "allowed stages are RequestReceived,"),
        (f"{HEAD}rules: [{{level: None, users: alice}}]", "must be a list of strings"),
        (f"{HEAD}rules: nothing", "must be a list of objects"),
        ("[", "policy.yaml: "),
    ],
)
def test_invalid_policy_reports_its_errors(text: str, told: str) -> None:
    with pytest.raises(ValueError, match=re.escape(told)):
        policy.load(text.encode(), "policy.yaml")
