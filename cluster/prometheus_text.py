"""Write metrics in the Prometheus text exposition format 0.0.4. Every /metrics endpoint uses these functions."""

import math
from collections.abc import Container, Iterable, Mapping, Sequence

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
Labels = Mapping[str, str]


def series(name: str, labels: Labels) -> str:
    """Return `name{label="value",...}` with the values escaped."""
    if not labels:
        return name
    pairs = ",".join(f'{label}="{_escape(value)}"' for label, value in labels.items())
    return f"{name}{{{pairs}}}"


def sample(name: str, labels: Labels, value: float, milliseconds: int = 0) -> str:
    """Return the line of one sample. It has a timestamp if `milliseconds` since the epoch is given."""
    line = f"{series(name, labels)} {_number(value)}"
    return f"{line} {milliseconds}" if milliseconds else line


def histogram(
    name: str,
    labels: Labels,
    bounds: Sequence[float],
    counts: Sequence[int],
    total: float,
    only: Container[float] | None = None,
) -> list[str]:
    """
    Return the samples of one histogram.

    Args:
        counts: Observations per bucket, not cumulative. The extra last item counts those above all bounds.
        total: The sum of the observed values.
        only: The bounds to write, if not all. The +Inf bucket is always written.
    """
    lines, count = [], 0
    for bound, observations in zip((*bounds, math.inf), counts, strict=True):
        count += observations
        if only is None or bound in only or bound == math.inf:
            lines.append(sample(f"{name}_bucket", {**labels, "le": _number(bound)}, count))
    return [*lines, sample(f"{name}_sum", labels, total), sample(f"{name}_count", labels, count)]


def family(name: str, kind: str, samples: Iterable[str], help_text: str = "") -> list[str]:
    """Return the HELP and TYPE lines of a metric, then its samples. The default help text is derived from the name."""
    help_text = help_text or f"{name.replace('_', ' ').capitalize()}."
    escaped = help_text.replace("\\", "\\\\").replace("\n", "\\n")
    return [f"# HELP {name} {escaped}", f"# TYPE {name} {kind}", *samples]


def counters_and_gauges(samples: Mapping[str, Iterable[str]]) -> list[str]:
    """Return a family for each metric name: a counter if the name ends in `_total`, otherwise a gauge."""
    return [
        line
        for name, lines in samples.items()
        for line in family(name, "counter" if name.endswith("_total") else "gauge", lines)
    ]


def page(lines: Iterable[str]) -> str:
    return "\n".join([*lines, ""])


def _escape(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _number(value: float) -> str:
    """Format a value without losing digits: rate() over a rounded counter would be wrong."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    return str(int(value)) if value == int(value) else repr(value)
