"""The Prometheus text writer."""

import math

import pytest

from cluster import prometheus_text


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (1234567.0, "1234567"),
        (2**60 + 1, str(2**60 + 1)),
        (1234567.25, "1234567.25"),
        (True, "1"),
        (math.nan, "NaN"),
        (-math.inf, "-Inf"),
    ],
)
def test_values_keep_all_their_digits(value: float, text: str) -> None:
    assert prometheus_text.sample("m", {}, value) == f"m {text}"


def test_label_values_and_help_texts_are_escaped() -> None:
    sample = prometheus_text.sample("m", {"a": 'x"\\\n', "b": ""}, 1, milliseconds=5)

    assert prometheus_text.page(prometheus_text.family("m", "gauge", [sample], "one\ntwo")).split("\n") == [
        r"# HELP m one\ntwo",
        "# TYPE m gauge",
        r'm{a="x\"\\\n",b=""} 1 5',
        "",
    ]


def test_histogram_buckets_are_cumulative_and_include_omitted_ones() -> None:
    assert prometheus_text.histogram("m", {"a": "x"}, (0.1, 1.0), (2, 3, 1), 7.5, only={1.0}) == [
        'm_bucket{a="x",le="1"} 5',
        'm_bucket{a="x",le="+Inf"} 6',
        'm_sum{a="x"} 7.5',
        'm_count{a="x"} 6',
    ]
