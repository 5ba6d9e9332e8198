"""How queries are rewritten for each member's Prometheus, and how the results are merged."""

import pytest

from cluster.machinery.status_errors import BadRequest
from federation.apiserver.prometheus.queries import merged, query_for_member

ALL, NONE = 'cluster=~".*"', 'cluster=~"",cluster!=""'


@pytest.mark.parametrize(
    ("asked", "of_east"),
    [
        ('up{cluster="east"}', ALL),
        ('up{cluster = "west"}', NONE),
        ("up{cluster='east'}", ALL),
        ("up{cluster=`west`}", NONE),
        ('up{cluster!="east"}', NONE),
        ('up{cluster=~"east|west"}', ALL),
        ('up{cluster=~"(ea\\\\w+|x)"}', ALL),
        ('up{cluster=~"eas"}', NONE),
        ('up{cluster!~"w.*"}', ALL),
        ('up{cluster=""}', NONE),
    ],
)
def test_cluster_matcher_includes_or_excludes_a_member(asked: str, of_east: str) -> None:
    assert query_for_member(asked, "east") == f"up{{{of_east}}}"


@pytest.mark.parametrize(
    ("asked", "of_east"),
    [
        ('{cluster="east"}', "{NAME,ALL}"),
        ('count by (job) ({job=~".*", cluster="east"})', 'count by (job) ({NAME,job=~".*", ALL})'),
        ('up and {cluster="east"}', "up and {NAME,ALL}"),
        ('up {cluster="east"} + {job="a"}', 'up {ALL} + {job="a"}'),
    ],
)
def test_all_series_of_a_member_can_be_queried(asked: str, of_east: str) -> None:
    """Prometheus rejects a selector that could match the empty label set."""
    wanted = of_east.replace("NAME", '__name__=~".+"').replace("ALL", ALL)
    assert query_for_member(asked, "east") == wanted


@pytest.mark.parametrize(
    "asked", ["sum by (cluster) (up)", 'up{my_cluster="x"}', 'label_replace(up, "cluster", "$1", "job", "(.*)")']
)
def test_rest_of_the_query_is_unchanged(asked: str) -> None:
    assert query_for_member(asked, "east") == asked


def test_invalid_pattern_is_a_bad_request() -> None:
    with pytest.raises(BadRequest, match="not a valid regular expression"):
        query_for_member('up{cluster=~"("}', "east")


def test_series_are_labelled_with_their_source_cluster() -> None:
    def response(value: str, **labels: str) -> dict[str, object]:
        return {"resultType": "vector", "result": [{"metric": labels, "value": [1, value]}]}

    found = merged("query", {"east": response("1", job="a", cluster="dev"), "west": response("2")})
    assert found["resultType"] == "vector"
    assert [one["metric"] for one in found["result"]] == [{"job": "a", "cluster": "east"}, {"cluster": "west"}]


def test_lists_are_merged() -> None:
    assert merged("label/job/values", {"east": ["a", "b"], "west": ["b", "c"]}) == ["a", "b", "c"]
    assert merged("label/cluster/values", {"east": ["up"], "west": []}) == ["east"]
    assert merged("labels", {"east": ["job"]}) == ["cluster", "job"]
    assert merged("series", {"east": [{"job": "a"}]}) == [{"job": "a", "cluster": "east"}]
    assert merged("metadata", {"east": {"up": [1]}, "west": {"down": [2]}}) == {"up": [1], "down": [2]}
    assert merged("query", {"east": {"resultType": "scalar", "result": [1, "2"]}})["result"] == [1, "2"]
    alerts = merged("alerts", {"east": {"alerts": [{"labels": {"alertname": "A"}}]}, "west": {"alerts": []}})
    assert alerts == {"alerts": [{"labels": {"alertname": "A", "cluster": "east"}}]}
    groups = merged("rules", {"east": {"groups": [{"name": "etcd", "rules": []}]}})
    assert groups == {"groups": [{"name": "east: etcd", "rules": []}]}
