"""
The options of a Pod's log, exec and attach requests, which both the API server and the kubelet decode.

Source: k8s.io/kubernetes, pkg/apis/core/v1 (conversions and validation) and pkg/registry/core/pod/strategy.go.
"""

import datetime
from dataclasses import dataclass

from cluster.machinery.field_errors import quoted
from cluster.machinery.go_compat.url_query import Query
from cluster.machinery.status_errors import invalid
from cluster.machinery.timestamps import format_time

STREAMS = {"stdin": "input", "stdout": "output", "stderr": "error", "tty": "tty"}
"""The boolean options of exec and attach, with the names that the kubelet has for them."""
_LOG_STREAMS = ("All", "Stderr", "Stdout")


@dataclass(frozen=True, slots=True)
class PodLogOptions:
    follow: bool
    previous: bool
    timestamps: bool
    since_seconds: int | None
    since_time: datetime.datetime | None
    tail_lines: int | None
    limit_bytes: int | None
    stream: str | None

    @staticmethod
    def decode(query: Query, pod: str) -> "PodLogOptions":
        """Raises BadRequest for a value of the wrong type, or Invalid."""
        options = PodLogOptions(
            follow=query.flag("follow"),
            previous=query.flag("previous"),
            timestamps=query.flag("timestamps"),
            since_seconds=query.integer("sinceSeconds"),
            since_time=query.time("sinceTime"),
            tail_lines=query.integer("tailLines"),
            limit_bytes=query.integer("limitBytes"),
            stream=query.get("stream"),
        )
        if causes := options._causes():
            raise invalid("", "PodLogOptions", pod, causes)
        return options

    def _causes(self) -> list[tuple[str, str, str]]:
        causes = []
        if self.tail_lines is not None and self.tail_lines < 0:
            causes.append(_too_small("tailLines", self.tail_lines, "greater than or equal to 0"))
        if self.limit_bytes is not None and self.limit_bytes < 1:
            causes.append(_too_small("limitBytes", self.limit_bytes, "greater than 0"))
        if self.since_seconds is not None and self.since_time is not None:
            text = "Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified"
            causes.append(("FieldValueForbidden", text, "[]"))
        elif self.since_seconds is not None and self.since_seconds < 1:
            causes.append(_too_small("sinceSeconds", self.since_seconds, "greater than 0"))
        if self.stream is not None and self.stream not in _LOG_STREAMS:
            text = f"Unsupported value: {quoted(self.stream)}: supported values: {', '.join(map(quoted, _LOG_STREAMS))}"
            causes.append(("FieldValueNotSupported", text, "stream"))
        return causes

    def for_kubelet(self) -> Query:
        values = {
            "follow": "true" if self.follow else None,
            "limitBytes": self.limit_bytes,
            "previous": "true" if self.previous else None,
            "sinceSeconds": self.since_seconds,
            "sinceTime": None if self.since_time is None else format_time(self.since_time),
            "stream": self.stream,
            "tailLines": self.tail_lines,
            "timestamps": "true" if self.timestamps else None,
        }
        return Query((name, str(value)) for name, value in values.items() if value is not None)


def _too_small(name: str, value: int, bound: str) -> tuple[str, str, str]:
    return "FieldValueInvalid", f"Invalid value: {value}: must be {bound}", name
