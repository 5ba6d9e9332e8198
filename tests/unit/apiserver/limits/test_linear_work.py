"""The work for a request grows linearly with its size, and the faster algorithms give the results of the plain ones."""

import contextlib
import gzip
import itertools
from collections.abc import Callable
from functools import partial
from typing import Any

import orjson
import pytest
from hypothesis import given, strategies as st

from cluster.api.resources import PODS, named
from cluster.api.structural_schema import formats, paths
from cluster.api.structural_schema.cel_rules import evaluate, uses_old
from cluster.api.validation import rules as field_rules, validate_create
from cluster.api.validation.pods.pods import _check_tolerations
from cluster.api.validation.pods.scheduling import validate_spread
from cluster.api.warnings import warnings_of
from cluster.apiserver import router
from cluster.apiserver.authorization.rbac import PolicyRule
from cluster.apiserver.authorization.rbac_escalation import MISSING_LIMIT, missing_rules
from cluster.apiserver.fast_path import heads
from cluster.apiserver.negotiation import negotiate
from cluster.apiserver.proxy.links import PIECE_SIZE, HtmlFilter
from cluster.apiserver.registry.generic import drop_repeated_owners
from cluster.machinery import decode, json_document, yaml_document
from cluster.machinery.field_selectors import FieldSelector, Term
from cluster.machinery.labels import Requirement, Selector
from cluster.machinery.patches import json_patch, strategic_merge
from cluster.machinery.server_side_apply import typed_merge
from cluster.machinery.status_errors import ApiError
from federation.apiserver.prometheus.queries import query_for_member
from tests.cpu_time import grows_linearly


def pod(names: range, **more: Any) -> dict[str, Any]:
    return {"spec": {"containers": [{"name": "c", "env": [{"name": f"E{at}", **more} for at in names]}]}}


def words(prefix: str, count: int) -> tuple[str, ...]:
    return tuple(f"{prefix}{at}" for at in range(count))


def rejecting(function: Callable[..., object], *arguments: Any) -> Callable[[], None]:
    def call() -> None:
        with contextlib.suppress(ApiError, ValueError):
            function(*arguments)

    return call


def rewritten(page: bytes, encoding: str = "") -> bytes:
    change = HtmlFilter(lambda url: f"/proxy{url}", encoding)
    return b"".join(change.feed(page)) + change.end()


def matching(selector: Selector | FieldSelector, count: int) -> Callable[[], object]:
    return lambda: [selector.matches({"app": "a"}) for _ in range(count)]


def tolerations(count: int) -> dict[str, Any]:
    return {"tolerations": [{"key": key, "operator": "Exists"} for key in words("k", count)]}


def keyed(names: range) -> dict[str, Any]:
    return {"list": [{"name": at} for at in names]}


def mounting(files: tuple[str, ...]) -> dict[str, Any]:
    volume = {"name": "v", "configMap": {"name": "c", "items": [{"key": "k", "path": path} for path in files]}}
    return {"metadata": {"name": "a"}, "spec": {"volumes": [volume]}}


def validating(resource: str, **fields: Any) -> Callable[[], object]:
    return partial(validate_create, named(resource), fields)


KEYED = {"properties": {"list": {"x-kubernetes-list-map-keys": ["name"], "items": {"type": "object"}}}}
WORK: dict[str, Callable[[int], Callable[[], object]]] = {
    "header": lambda n: partial(heads.read_headers, b"X:" + b" " * n + b"\xc3\r\n\r\n"),
    "strategic merge": lambda n: partial(strategic_merge.apply, PODS, pod(range(n)), pod(range(2 * n, 0, -2))),
    "strategic deletion": lambda n: partial(
        strategic_merge.apply, PODS, pod(range(n)), pod(range(n), **{"$patch": "delete"})
    ),
    "apply": lambda n: partial(typed_merge.merge, PODS.shape, pod(range(1)), pod(range(n, -1, -1))),
    "tolerations": lambda n: partial(_check_tolerations, tolerations(n), tolerations(n)),
    "distinct files": lambda n: partial(warnings_of, PODS, mounting(words("a/f", n))),
    "overlapping files": lambda n: partial(warnings_of, PODS, mounting(("a",) * n)),
    "repeated ports": lambda n: partial(
        warnings_of,
        PODS,
        {
            "metadata": {"name": "a"},
            "spec": {"containers": [{"name": "c", "ports": [{"containerPort": 1}] * (n // 4)}]},
        },
    ),
    "spread constraints": lambda n: partial(validate_spread, "a", [{"topologyKey": key} for key in words("k", n)]),
    "owners": lambda n: partial(drop_repeated_owners, {"ownerReferences": [{"uid": u} for u in words("u", n)]}, []),
    "controlling owners": lambda n: validating("configmaps", metadata={"ownerReferences": [{"controller": True}] * n}),
    "equal topologies": lambda n: validating("storageclasses.storage.k8s.io", allowedTopologies=[{}] * n),
    "quota scopes": lambda n: validating("resourcequotas", spec={"scopes": list(words("s", n))}),
    "policy variables": lambda n: validating(
        "mutatingadmissionpolicies.admissionregistration.k8s.io",
        spec={"variables": [{"name": name, "expression": "1"} for name in words("v", n)]},
    ),
    "held rules": lambda n: partial(
        missing_rules,
        [PolicyRule(("*",), ("*",), ("*",))],
        [PolicyRule(words("v", n), words("g", n), words("r", n), words("n", n))],
    ),
    "selector tokens": lambda n: rejecting(Selector.parse, "!" * 8 * n),
    "label selector": lambda n: matching(Selector.parse(",".join(words("!k", n) + words("app!=v", n))), n),
    "field selector": lambda n: matching(FieldSelector.parse(",".join(words("app!=v", n))), n),
    "column path": lambda n: rejecting(paths.parse, '.a[?(@.b=="' + "\\a" * n),
    "column slice": lambda n: rejecting(paths.parse, ".a[" + " " * 8 * n + "x"),
    "rules over a keyed list": lambda n: partial(evaluate, KEYED, keyed(range(n)), keyed(range(n, 0, -1))),
    "rule prefixes": lambda n: partial(uses_old, "r" * 8 * n),
    "rule quotes": lambda n: partial(uses_old, '\\"' * 4 * n),
    "open tags": lambda n: partial(rewritten, b"<a " * 20 * n),
    "prometheus query": lambda n: rejecting(query_for_member, "{ cluster " * n, "a"),
}


@pytest.mark.parametrize("name", WORK)
def test_work_grows_linearly(name: str) -> None:
    assert grows_linearly(WORK[name], 250)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: router.route("GET", "/" + "a" * router.URL_LIMIT, ""), "URL is too long"),
        (lambda: router.route("GET", "/", "a&" * router.PARAMETER_LIMIT), "too many parameters"),
        (lambda: router.route("GET", "/", "fieldSelector=a" + "a" * router.SELECTOR_LIMIT), "selector is too long"),
        (lambda: negotiate("*/*," * 3000), "Accept header is too long"),
        (lambda: decode.decode_body(b"a: &a [%b]\nb: [*a,*a,*a,*a]" % (b"x" * 10**6), decode.YAML), "aliasing"),
        (lambda: query_for_member('a{cluster="a"}+' * 101, "a"), "too many matchers"),
    ],
)
def test_input_above_a_limit_is_rejected(call: Callable[[], object], message: str) -> None:
    with pytest.raises(ApiError, match=message):
        call()


def test_number_of_objects_is_limited_in_every_encoding(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_document, "COLLECTION_LIMIT", 20)
    empty_containers = b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x3e\x12\x3c" + b"\x12\0" * 30
    for data, media in ((orjson.dumps({"a": [{}] * 30}), decode.JSON), (empty_containers, decode.PROTOBUF)):
        with pytest.raises(ApiError, match="more than 20 objects and arrays"):
            decode.decode_body(data, media)
    assert decode.decode_body(orjson.dumps({"a": "{" * 30}), decode.JSON).obj
    with pytest.raises(ApiError, match="rejected our request"):
        json_patch.apply({"a": [{}]}, [{"op": "copy", "from": "/a", "path": "/a/-"}] * 5)


def test_addresses_with_a_zone_are_invalid() -> None:
    assert field_rules.cidr("a", "fd00::/64") == []
    for zone in ("%eth0", "%x\nline"):
        assert field_rules.cidr("a", f"fd00::{zone}/64")
        assert field_rules.ip_address("a", f"fd00::1{zone}")
        assert not formats.fits("ipv6", f"fd00::1{zone}")
        assert not formats.fits("cidr", f"fd00::{zone}/64")


def test_compressed_page_is_rewritten_in_small_pieces() -> None:
    pieces = list(HtmlFilter(str, "gzip").feed(gzip.compress(b"<b>" * 20_000)))
    assert b"".join(pieces) == b"<b>" * 20_000
    assert max(map(len, pieces)) < 2 * PIECE_SIZE


@pytest.mark.parametrize("long", [b"<script>%b</script>", b'<img src="data:%b">', b"<!--%b-->"])
def test_links_after_long_markup_are_rewritten(long: bytes) -> None:
    before = long % (b"x" * 100_000)
    assert rewritten(before + b'<a href="/b">') == before + b'<a href="/proxy/b">'


def test_missing_rules_are_truncated() -> None:
    rule = PolicyRule(words("v", 1000), words("g", 1000), words("r", 1000))
    assert len(missing_rules([], [rule])) == MISSING_LIMIT


SOME = st.lists(st.sampled_from(["a", "b", "*"]), unique=True, min_size=1).map(tuple)
RULES = st.builds(PolicyRule, SOME, SOME, SOME, st.sampled_from([(), ("a",), ("a", "b")]))


@given(st.lists(RULES, max_size=4), RULES)
def test_missing_rules_are_the_combinations_that_no_rule_allows(held: list[PolicyRule], rule: PolicyRule) -> None:
    def allows(own: PolicyRule, group: str, resource: str, verb: str, name: str) -> bool:
        pairs = ((own.api_groups, group), (own.resources, resource), (own.verbs, verb))
        return all({value, "*"} & set(values) for values, value in pairs) and name in (own.resource_names or (name,))

    combinations = itertools.product(rule.api_groups, rule.resources, rule.verbs, rule.resource_names or ("",))
    assert missing_rules(held, [rule]) == [
        PolicyRule((verb,), (group,), (resource,), (name,) if name else ())
        for group, resource, verb, name in combinations
        if not any(allows(own, group, resource, verb, name) for own in held)
    ]


KEYS, VALUES = st.sampled_from("abc"), st.sampled_from(["1", "2", "10"])
REQUIREMENTS = (
    st.builds(Requirement, KEYS, st.sampled_from(["in", "notin"]), st.frozensets(VALUES, min_size=1))
    | st.builds(Requirement, KEYS, st.sampled_from(["gt", "lt"]), st.frozensets(VALUES, min_size=1, max_size=1))
    | st.builds(Requirement, KEYS, st.sampled_from(["exists", "!"]))
)


@given(st.lists(REQUIREMENTS, max_size=4), st.dictionaries(KEYS, VALUES))
def test_long_label_selector_is_the_conjunction_of_its_terms(terms: list[Requirement], labels: dict[str, str]) -> None:
    padding = [Requirement(key, "!") for key in words("absent", 10)]
    assert Selector((*terms, *padding)).matches(labels) == all(term.matches(labels) for term in terms)


@given(st.lists(st.builds(Term, KEYS, VALUES, st.booleans()), max_size=4), st.dictionaries(KEYS, VALUES))
def test_field_selector_is_the_conjunction_of_its_terms(terms: list[Term], fields: dict[str, str]) -> None:
    expected = all((fields.get(term.field, "") == term.value) is term.equal for term in terms)
    assert FieldSelector(tuple(terms)).matches(fields) == expected


@given(st.lists(st.dictionaries(KEYS, st.text("a.- \n", max_size=5)), max_size=3), st.text("a\n", max_size=3))
def test_list_converted_in_parts_is_the_same_yaml(items: list[dict[str, str]], text: str) -> None:
    listed = {"kind": "List", "apiVersion": text, "items": items}
    converted = "".join(yaml_document.dump_in_parts(orjson.dumps(listed)))
    assert list(yaml_document.load_all(converted.encode(), 10)) == [listed]
