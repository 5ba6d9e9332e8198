"""Which Services of other namespaces a workload is found to use."""

import base64

import pytest

from cluster.data.applications.service_names import services_named_in
from cluster.machinery.objects import Key
from federation.api.refs import Ref
from federation.applications.inventory.services import optional_services, possible_uses

API = Key("data", "api")


@pytest.mark.parametrize(
    "text",
    [
        "api.data",
        "API.Data:8080",
        "postgres://wiki:secret@api.data.svc:5432/wiki",
        "http://api.data.svc.cluster.local./v1",
        "api.data.svc.east.example",
        "api-0.api.data",
        "one.example.com,api-0.api.data.svc.cluster.local:2379",
        "_mongodb._tcp.api.data",
        "${HOST:-api.data}",
        'upstream { server "api.data"; }',
    ],
)
def test_each_form_of_a_name_is_found(text):
    assert API in services_named_in(text)


@pytest.mark.parametrize(
    "text",
    ["api", "my-api.data", "api.database", "api.data.example.com", "api.data.svc.clusterset.local", "api.data.gov"],
)
def test_other_names_are_not_taken_for_it(text):
    assert API not in services_named_in(text)


def workload(**container):
    spec = {"template": {"spec": {"containers": [{"name": "main", **container}]}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"namespace": "wiki", "name": "web"},
        "spec": spec,
    }


@pytest.mark.parametrize(
    ("user", "place"),
    [
        (workload(env=[{"name": "NS", "value": "data"}, {"name": "HOST", "value": "api.$(NS)"}]), "the variable HOST"),
        (workload(args=["--upstream=api.data"]), "the arguments of container main"),
        (workload(envFrom=[{"configMapRef": {"name": "settings"}}]), "ConfigMap settings"),
        (workload(envFrom=[{"secretRef": {"name": "login"}}, {"secretRef": {"name": "absent"}}]), "Secret login"),
        (
            workload() | {"apiVersion": "v1", "kind": "Service", "spec": {"externalName": "api.data.svc"}},
            "its externalName",
        ),
    ],
)
def test_a_use_says_where_the_name_is_and_shows_no_value(user, place):
    settings = {
        Ref("", "ConfigMap", "wiki", "settings"): {"data": {"a": "host = api.data", "b": "cache.wiki"}},
        Ref("", "Secret", "wiki", "login"): {
            "data": {"url": base64.b64encode(b"\xffdb://u:hunter2@api.data").decode()}
        },
    }
    assert list(map(str, possible_uses([user], settings))) == [
        f"{user['kind']} wiki/web uses Service data/api (named in {place})"
    ]


def test_variables_that_double_each_other_stay_small():
    doubling = [{"name": f"V{number + 1}", "value": f"$(V{number})" * 2} for number in range(200)]
    user = workload(env=[{"name": "V0", "value": "api.data "}, *doubling])
    assert [use.service for use in possible_uses([user], {})] == [API]


def test_the_annotation_lists_optional_services():
    schedule = {"metadata": {"annotations": {"federation.hanse.io/optional-services": "tools/traces, data/api"}}}
    assert optional_services(schedule) == {Key("tools", "traces"), API}
