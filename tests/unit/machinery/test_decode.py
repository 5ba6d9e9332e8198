"""Request body decoding: accepted inputs, rejected inputs and error messages."""

import json
import random
import time

import orjson
import pytest
from hypothesis import given, strategies as st

from cluster.machinery import decode, json_document, yaml_document
from cluster.machinery.go_compat import go_json
from cluster.machinery.status_errors import BadRequest, RequestEntityTooLarge, UnsupportedMediaType

JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=12,
)


def rejection_message(data: bytes, content_type: str = "application/json") -> str:
    with pytest.raises(BadRequest) as rejected:
        decode.decode_body(data, content_type, "ConfigMap")
    return rejected.value.message


def test_syntax_error_matches_go() -> None:
    assert rejection_message(b"{not json") == (
        "the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: "
        "invalid character 'n' looking for beginning of object key string ({not json)"
    )


def test_non_object_body_is_rejected() -> None:
    assert "cannot unmarshal array into Go value of type struct" in rejection_message(b"[1]")


def test_empty_body_is_refused() -> None:
    assert rejection_message(b"").endswith("unexpected end of JSON input (<empty>)")


def test_unknown_media_type_names_the_known_ones() -> None:
    with pytest.raises(UnsupportedMediaType) as rejected:
        decode.decode_body(b"x", "text/plain")

    assert rejected.value.message.endswith("application/json, application/yaml, application/vnd.kubernetes.protobuf")


def test_charset_parameter_does_not_matter() -> None:
    assert decode.decode_body(b"{}", "application/json; charset=utf-8").obj == {}


def test_body_over_the_limit_is_too_large() -> None:
    with pytest.raises(RequestEntityTooLarge):
        decode.decode_body(b" " * (decode.BODY_LIMIT + 1), "application/json")


def test_duplicate_fields_are_named_by_path_and_the_last_wins() -> None:
    decoded = decode.decode_body(b'{"a":1,"b":{"c":[{"d":1,"d":2,"d":3}]},"a":2}', "application/json")

    assert decoded.obj == {"a": 2, "b": {"c": [{"d": 3}]}}
    assert decoded.duplicates == ['duplicate field "a"', 'duplicate field "b.c[0].d"']


@pytest.mark.parametrize(
    "text",
    [
        '{"a" : 1, "b":1, "b":2}',
        '{"x":"\\u0022:","b":1,"b":2}',
        '{"x":"\\"\\u003a","b":1,"b":2}',
        '{"x":"\\\\","b":1,"b":2}',
        '{"b"\n:1,"b":2}',
        '{"b":{"x\\":y":1},"b":{"z":2}}',
        '{"b":1,"\\u0062":2}',
    ],
)
def test_no_spelling_hides_a_duplicate(text: str) -> None:
    assert decode.decode_json(text.encode())[1] == ['duplicate field "b"']


def test_strict_errors_are_in_input_order() -> None:
    text = b'{"spec":{"odd":"x","replicas":2,"list":[{"a":1,"a":2,"far":3}],"replicas":3},"last":1}'
    faults = ['duplicate field "spec.replicas"', 'duplicate field "spec.list[0].a"']
    faults += ['unknown field "last"', 'unknown field "spec.odd"', 'unknown field "spec.list[0].far"']
    assert json_document.in_reading_order(text, faults) == [
        'unknown field "spec.odd"',
        'duplicate field "spec.list[0].a"',
        'unknown field "spec.list[0].far"',
        'duplicate field "spec.replicas"',
        'unknown field "last"',
    ]


@given(JSON_VALUES)
def test_json_without_duplicates_round_trips(value: object) -> None:
    for text in (json.dumps(value), json.dumps(value, indent=1), orjson.dumps(value).decode()):
        assert decode.decode_json(text.encode()) == (value, [])


@given(JSON_VALUES, st.integers(0, 60), st.sampled_from(list(b'{}[]",:tn1\\x')))
def test_go_scanner_agrees_with_the_parser_on_what_is_json(value: object, at: int, byte: int) -> None:
    data = bytearray(json.dumps(value).encode())
    data[at % len(data)] = byte

    try:
        json.loads(data)
        valid = True
    except ValueError:
        valid = False

    assert (go_json.syntax_error(bytes(data)) == "") == valid


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('{"a":1}}', "invalid character '}' after top-level value"),
        ('{"a":tru}', "invalid character '}' in literal true (expecting 'e')"),
        ('{"a":01}', "invalid character '1' after object key:value pair"),
        ('{"a":1.}', "invalid character '}' after decimal point in numeric literal"),
        ('["a" 1]', "invalid character '1' after array element"),
        ('{"a" 1}', "invalid character '1' after object key"),
        ("{'a'}", "invalid character '\\'' looking for beginning of object key string"),
        ('"\\x"', "invalid character 'x' in string escape code"),
        ('{"a":NaN}', "invalid character 'N' looking for beginning of value"),
        ("[1,", "unexpected end of JSON input"),
    ],
)
def test_syntax_error_messages_match_go(text: str, why: str) -> None:
    assert go_json.syntax_error(text.encode()) == why


@pytest.mark.parametrize("data", [b'{"a":Infinity}', b'{"a":\xff}', b'{"a":"\\ud80"}'])
def test_unstorable_json_is_rejected(data: bytes) -> None:
    rejection_message(data)


@pytest.mark.parametrize("data", [b'{"a":"\\ud800"}', b'{"a":"\xff"}'])
def test_what_is_not_unicode_is_replaced(data: bytes) -> None:
    assert decode.decode_body(data, "application/json").obj == {"a": "\ufffd"}


@pytest.mark.parametrize("content_type", ["application/json", "application/yaml"])
@pytest.mark.parametrize("depth", [1_000, 30_000, 500_000])
def test_deep_nesting_is_refused_quickly(content_type: str, depth: int) -> None:
    began = time.process_time()

    rejection_message(b"[" * depth, content_type)
    rejection_message(b'{"a":' * depth + b"1" + b"}" * depth, content_type)

    assert time.process_time() - began < 1.5


def test_nesting_up_to_the_limit_is_fine() -> None:
    depth = json_document.DEPTH_LIMIT

    decode.decode_body(b'{"a":' * depth + b"1" + b"}" * depth, "application/json")
    assert "exceeded max depth" in rejection_message(b'{"a":' * (depth + 2) + b"1" + b"}" * (depth + 2))


def yaml(text: str) -> object:
    return yaml_document.load(text.encode(), 100)[0]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("y", True),
        ("No", False),
        ("010", 8),
        ("0o17", 15),
        ("0x1f", 31),
        ("1_000", 1000),
        ("22:22", "22:22"),
        ("2024-01-01", "2024-01-01"),
        ("1e3", 1000.0),
        ("~", None),
        ("'1'", "1"),
        ("!!str 1", "1"),
        ("-5", -5),
        ("+.5", 0.5),
        ("1.2.3", "1.2.3"),
        (".", "."),
        ("0b11", 3),
        ("-", [None]),
        ("{a: b}", {"a": "b"}),
        ("1: a", {"1": "a"}),
        ("-9223372036854775809", -9223372036854775809.0),
        ("true: a", {"true": "a"}),
        ("a: &x [1]\nb: *x", {"a": [1], "b": [1]}),
        ("a: &x {k: 1}\nb: {<<: *x, l: 2}", {"a": {"k": 1}, "b": {"l": 2, "k": 1}}),
        ("", None),
        ("a\n---\nb", "a"),
    ],
)
def test_yaml_is_typed_as_upstream_types_it(text: str, value: object) -> None:
    assert yaml(text) == value


def test_yaml_aliases_are_copies() -> None:
    document = yaml("a: &x [1]\nb: *x")

    assert isinstance(document, dict)
    assert document["a"] is not document["b"]


def test_yaml_duplicates_have_their_line() -> None:
    _, duplicates = yaml_document.load(b"data: {}\nx: 1\ndata: {}\n", 100)

    assert duplicates == ['yaml: unmarshal errors:\n  line 3: key "data" already set in map']


def test_alias_bomb_is_refused() -> None:
    lines = ["a0: &a0 [1,1,1,1,1,1,1,1,1]"]
    lines += [f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 9)]

    assert "excessive aliasing" in rejection_message("\n".join(lines).encode(), "application/yaml")


def test_oversized_yaml_is_rejected_quickly() -> None:
    began = time.process_time()

    assert "excessive" in rejection_message(b"- a\n" * 700_000, "application/yaml")

    assert time.process_time() - began < 2


def test_yaml_error_includes_line() -> None:
    assert "yaml: line 2: " in rejection_message(b"a: b\nc: d: e\n", "application/yaml")


def test_yaml_infinity_is_rejected() -> None:
    assert "unsupported value" in rejection_message(b"a: .inf", "application/yaml")


def test_random_bytes_raise_only_bad_request() -> None:
    dice = random.Random(7)
    for _ in range(300):
        data = dice.randbytes(dice.randrange(60))
        for content_type in decode.ACCEPTED:
            try:
                decode.decode_body(data, content_type)
            except BadRequest:
                continue


AMBIGUOUS = st.sampled_from(["y", "N", "1e3", "0o14", "1_0", "0X1f", "+.5", "<<", "~", "", "a\nb\n", " a\n\n", "\x85"])


@given(JSON_VALUES | st.dictionaries(AMBIGUOUS, AMBIGUOUS | st.text("01e.+-_xon \n\t#:", max_size=5)))
def test_yaml_dump_round_trips(value: object) -> None:
    assert yaml_document.load(yaml_document.dump(value).encode(), 100) == (value, [])


def test_yaml_dump_uses_blocks_for_multiline_strings() -> None:
    assert yaml_document.dump({"b": "one\ntwo\n", "a": "y"}) == 'a: "y"\nb: |\n  one\n  two\n'
