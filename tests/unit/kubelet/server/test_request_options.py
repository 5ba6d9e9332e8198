"""The kubelet decodes the options of logs, exec and port-forward as upstream's does."""

import pytest
from aiohttp import web

from cluster.kubelet.server.request_options import forwarded_ports, log_options, stream_options
from cluster.machinery.go_compat.url_query import Query


@pytest.mark.parametrize(("value", "expected"), [("", True), ("=True", True), ("=no", True), ("=False", False)])
def test_booleans_of_logs_follow_the_api(value, expected):
    options, previous = log_options(Query.parse(f"follow{value}&timestamps{value}&previous{value}"), "p")
    assert (options.follow, options.timestamps, previous) == (expected,) * 3


@pytest.mark.parametrize(("query", "lines"), [("tail=3&tailLines=1", 3), ("tail=all&tailLines=1", None), ("", None)])
def test_tail_replaces_tail_lines(query, lines):
    assert log_options(Query.parse(query), "p")[0].tail_lines == lines


def test_huge_age_selects_the_whole_log():
    assert log_options(Query.parse("sinceSeconds=9223372036854775807"), "p")[0].since.year <= 1970


@pytest.mark.parametrize(("query", "status"), [("tailLines=", 400), ("sinceTime=x", 400), ("limitBytes=0", 422)])
def test_invalid_log_options_are_rejected(query, status):
    with pytest.raises(web.HTTPException) as rejection:
        log_options(Query.parse(query), "p")
    assert rejection.value.status == status


def test_only_1_is_true_under_the_kubelets_names():
    options = stream_options(Query.parse("input=true&output=1&error=True&tty="))
    assert (options.stdin, options.stdout, options.stderr, options.tty) == (False, True, False, False)


def test_terminal_with_only_stderr_has_no_stream():
    with pytest.raises(web.HTTPBadRequest):
        stream_options(Query.parse("error=1&tty=1"))


def test_ports_may_be_repeated_and_listed():
    assert forwarded_ports(Query.parse("port=80,81&port=82")) == [80, 81, 82]


@pytest.mark.parametrize("value", ["", "0", "65536", "http", "80,", "%C2%B2"])
def test_invalid_port_is_rejected(value):
    with pytest.raises(web.HTTPBadRequest):
        forwarded_ports(Query.parse(f"port={value}"))
