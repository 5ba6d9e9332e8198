"""
Parses and validates the parameters of a list or watch.

Pure functions. Source of the rules and messages: k8s.io/apimachinery, pkg/apis/meta/internalversion/validation.
"""

import base64
import binascii
import json
from dataclasses import dataclass, replace

import orjson

from cluster.apiserver.router import Route
from cluster.machinery.field_errors import quoted
from cluster.machinery.status_errors import ApiError, BadRequest, invalid

EXACT, NOT_OLDER_THAN = "Exact", "NotOlderThan"


@dataclass(frozen=True, slots=True)
class ListOptions:
    resource_version: str = ""
    match: str = ""
    limit: int = 0
    continue_token: str = ""
    label_selector: str = ""
    field_selector: str = ""
    watch: bool = False
    timeout_seconds: int | None = None
    allow_bookmarks: bool = False
    send_initial_events: bool | None = None

    @property
    def revision(self) -> int:
        return int(self.resource_version or 0)


def parse(route: Route) -> ListOptions:
    """Parse the options. Raises BadRequest or Invalid."""
    query = route.query
    if query.malformed and route.verb == "deletecollection":
        # Upstream drops the parameter, and deletes every object if it was a selector.
        raise BadRequest(f"the query parameter {quoted(query.malformed[0])} has a semicolon or an invalid escape")
    timeout_seconds = query.integer("timeoutSeconds")
    options = ListOptions(
        resource_version=query.get("resourceVersion", ""),
        match=query.get("resourceVersionMatch", ""),
        limit=max(query.integer("limit") or 0, 0),
        continue_token=query.get("continue", ""),
        label_selector=query.get("labelSelector", ""),
        field_selector=query.get("fieldSelector", ""),
        watch=route.verb == "watch",
        timeout_seconds=timeout_seconds,
        allow_bookmarks=query.flag("allowWatchBookmarks"),
        send_initial_events=query.optional_flag("sendInitialEvents"),
    )
    causes = _watch_causes(options) if options.watch else _list_causes(options)
    if causes:
        raise invalid("meta.k8s.io", "ListOptions", "", causes)
    try:
        check_version(options.resource_version)
    except ApiError as error:
        if options.watch:
            raise
        raise BadRequest(f"invalid resource version: {error.message}") from None
    if options.resource_version in ("", "0"):
        if options.watch and not options.match:
            # A watch without a resourceVersion starts with the current state, as with sendInitialEvents.
            return replace(options, send_initial_events=True, match=NOT_OLDER_THAN)
    elif options.continue_token and not options.watch:
        raise BadRequest("specifying resource version is not allowed when using continue")
    return options


def check_version(text: str) -> None:
    """Raise a 500 error, as upstream does, if the resourceVersion is not a number."""
    if not text:
        return
    if not (text.isascii() and text.isdigit()):
        detail = "invalid syntax"
    elif len(text) > 20 or int(text) >= 1 << 64:
        detail = "value out of range"
    else:
        return
    raise ApiError(
        f'resourceVersion: Invalid value: "{text}": strconv.ParseUint: parsing "{text}": {detail}', code=500, reason=""
    )


Causes = list[tuple[str, str, str]]
_FIELD = "resourceVersionMatch"


def _forbidden_cause(message: str, field: str = _FIELD) -> tuple[str, str, str]:
    return "FieldValueForbidden", f"Forbidden: {message}", field


def _unsupported_cause(value: str, supported: str) -> tuple[str, str, str]:
    return "FieldValueNotSupported", f"Unsupported value: {quoted(value)}: supported values: {supported}", _FIELD


def _watch_causes(options: ListOptions) -> Causes:
    causes: Causes = []
    if options.send_initial_events is not None and options.match != NOT_OLDER_THAN:
        causes.append(_forbidden_cause("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"))
    if options.match:
        if options.send_initial_events is None:
            text = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"
            causes.append(_forbidden_cause(text))
        if options.match != NOT_OLDER_THAN:
            causes.append(_unsupported_cause(options.match, '"NotOlderThan"'))
        if options.continue_token:
            causes.append(_forbidden_cause("resourceVersionMatch is forbidden when continue is provided"))
    return causes


def _list_causes(options: ListOptions) -> Causes:
    causes: Causes = []
    if options.send_initial_events is not None:
        causes.append(_forbidden_cause("sendInitialEvents is forbidden for list", "sendInitialEvents"))
    if options.match:
        if not options.resource_version:
            causes.append(_forbidden_cause("resourceVersionMatch is forbidden unless resourceVersion is provided"))
        if options.continue_token:
            causes.append(_forbidden_cause("resourceVersionMatch is forbidden when continue is provided"))
        if options.match not in (EXACT, NOT_OLDER_THAN):
            causes.append(_unsupported_cause(options.match, '"Exact", "NotOlderThan", ""'))
        elif options.match == EXACT and options.resource_version == "0":
            causes.append(_forbidden_cause('resourceVersionMatch "exact" is forbidden for resourceVersion "0"'))
    return causes


# Continue tokens: the key and revision at which a list resumes.


def encode_continue(revision: int, start: str) -> str:
    """Encode a continue token. `start` is the next key, relative to the listed collection."""
    token = orjson.dumps({"v": "meta.k8s.io/v1", "rv": revision, "start": start})
    return base64.urlsafe_b64encode(token).rstrip(b"=").decode()


def decode_continue(token: str) -> tuple[int, str]:
    """Return (revision, start). Revision -1 means the latest state, without consistency. Raises BadRequest."""
    detail = "continue key is not valid"
    try:
        raw = base64.urlsafe_b64decode(token + "=" * (-len(token) % 4))
    except (binascii.Error, ValueError):
        raise BadRequest(f"invalid continue token: {detail}: illegal base64 data at input byte 0") from None
    try:
        fields = json.loads(raw)
    except ValueError:
        first = raw[:1].decode("latin-1")
        text = f"invalid character '{first}' looking for beginning of value"
        raise BadRequest(f"invalid continue token: {detail}: {text}") from None
    if not isinstance(fields, dict) or fields.get("v") != "meta.k8s.io/v1":
        version = fields.get("v") if isinstance(fields, dict) else ""
        raise BadRequest(
            f"invalid continue token: {detail}: server does not recognize this encoded version {version or ''}"
        )
    revision, start = fields.get("rv"), fields.get("start")
    if not isinstance(revision, int) or revision == 0:
        raise BadRequest(
            f"invalid continue token: {detail}: incorrect encoded start resourceVersion (version meta.k8s.io/v1)"
        )
    if not isinstance(start, str) or not start:
        raise BadRequest(f"invalid continue token: {detail}: encoded start key empty (version meta.k8s.io/v1)")
    if start.startswith("/") or "/../" in f"/{start}/":
        raise BadRequest(f"invalid continue token: {detail}: {start}")
    return revision, start
