"""
Enforce aws_calls.toml in moto. Runs in moto's environment, and patches it on import.

Preconditions apply to all requests. IAM users' keys, `operator` (with policy.json) and `role-NAME` (with that role's
inline policies) are also subject to IAM, eventual consistency, short pages and faults, and may make only listed calls.

POST /simulation resets the settings in aws_request.py, applies those in its JSON body, and returns the calls of those
access keys since the previous POST. The settings `fault` and `fault_at` are passed to fault_plan.py.
GET /simulation/revision returns a number that increases with each call that may have changed something.
"""

import collections
import functools
import json
import pathlib
import re
import threading
import tomllib
from collections.abc import Mapping
from typing import Any

from clouds import aws_behavior, aws_preconditions
from clouds.aws_authorization import denial
from clouds.aws_request import DEFAULTS, Request, settings
from clouds.fault_plan import FaultPlan
from clouds.limits import Clock, TokenBucket
from moto.core.responses import ActionResult, BaseResponse
from moto.ec2.exceptions import EC2ClientError
from moto.moto_server.werkzeug_app import DomainDispatcherApplication
from werkzeug import Request as WebRequest, Response

CALLS = tomllib.loads(pathlib.Path(__file__).with_name("aws_calls.toml").read_text())
PAGE_SIZE = 3
_PREFIXES = {"elbv2": "elasticloadbalancing", "service-quotas": "servicequotas"}
_PAGE_KEYS = {"ec2": ("NextToken", "NextToken"), "elasticloadbalancing": ("Marker", "NextMarker")}
_lock = threading.RLock()  # moto is not thread-safe
_faults = FaultPlan()
_changes: collections.Counter[str] = collections.Counter()
_clock = Clock()
_route53 = TokenBucket(_clock, 5, 5)  # for all calls of an account
_seen: set[tuple[str, str]] = set()
_call_action, _serialized, _serve = (
    BaseResponse.call_action,
    BaseResponse.serialized,
    DomainDispatcherApplication.__call__,
)


def _principal(authorization: str) -> str:
    match = re.search(r"Credential=(operator|role-[^/]+|AKIA[^/]+)/", authorization)
    return match[1] if match else ""


def call_action(self: Any) -> Any:
    service = _PREFIXES.get(self.service_name, self.service_name)
    if service not in CALLS:
        return _call_action(self)
    principal = _principal(self.headers.get("Authorization", ""))
    request = self.strict_request = Request(
        service, self._get_action(), getattr(self, "params", {}), self.region, principal
    )
    with _lock:
        if service == "ec2" and not _bucket(request.call).take():
            return 503, *self.serialized(ActionResult(EC2ClientError("RequestLimitExceeded", "Too many requests")))[1:]
        if service == "route53" and not _route53.take():
            return 400, *self.serialized(ActionResult(EC2ClientError("Throttling", "Rate exceeded")))[1:]
        error = None
        try:
            _check(request, CALLS[service].get(request.call))
        except EC2ClientError as found:
            error = found
        fault = _fault(request, would_succeed=error is None)
        if fault == "rejected":
            error = EC2ClientError("InjectedFault", "The simulation rejected the call")
        if error:
            return self.serialized(ActionResult(error))
        if aws_behavior.advance(request) or not request.call.startswith(("Describe", "Get", "List")):
            _changes[request.call] += 1
        self.page = _take_page(request)
        known = aws_behavior.known_nat_gateway(request)
        response = self.serialized(known) if known else _call_action(self)
        if not fault:
            return response
        return 500, *self.serialized(ActionResult(EC2ClientError("InternalError", "Injected loss of the response")))[1:]


@functools.cache
def _bucket(call: str) -> TokenBucket:
    usual = (100, 20) if call.startswith(("Describe", "Get")) else (50, 5)
    return TokenBucket(_clock, *CALLS["ec2"].get(call, {}).get("rate", usual))


def _fault(request: Request, *, would_succeed: bool = True) -> str:
    parameters = repr({key: value for key, value in request.parameters.items() if key != "ClientToken"})
    return _faults.fault_of(request.action, parameters, would_succeed=would_succeed) if request.principal else ""


def _check(request: Request, rules: Mapping[str, Any] | None) -> None:
    if request.principal:
        if rules is None:
            raise EC2ClientError("UnauditedCall", f"Add {request.action} to aws_calls.toml")
        if denied := denial(request, rules):
            raise EC2ClientError(*denied)
        for path, code in rules.get("late", {}).items():
            if new := {(request.action, value) for value in request.values(path)} - _seen:
                _seen.update(new)
                raise EC2ClientError(code, f"{path} is not visible yet")
    if request.service == "ec2" and len(request.values("Filters.Values")) > 200:
        raise EC2ClientError("FilterLimitExceeded", "The maximum number of filter values on a single call is 200")
    if request.value("DryRun"):
        raise EC2ClientError("DryRunOperation", "Request would have succeeded, but DryRun flag is set.")
    for name, code in (rules or {}).get("requires", {}).items():
        if not getattr(aws_preconditions, name)(request):
            raise EC2ClientError(code, aws_preconditions.MESSAGES.get(name, f"The precondition {name} is not met"))


def _take_page(request: Request) -> int | None:
    """Return the offset of the requested page, and hide the token from moto. None if the result is not split."""
    if not request.principal or "pages" not in CALLS[request.service][request.call]:
        return None
    key = _PAGE_KEYS[request.service][0]
    token = request.value(key)
    if token:
        request.parameters[key] = None
    return int(token or 0)


def serialized(self: Any, action_result: ActionResult) -> Any:
    request, result = getattr(self, "strict_request", None), action_result.result
    if request:
        aws_behavior.remember(request, result)
    if getattr(self, "page", None) is not None and not isinstance(result, Exception):
        key, end = CALLS[request.service][request.call]["pages"], self.page + PAGE_SIZE
        items = list(next(value for name, value in result.items() if name.replace("_", "").lower() == key.lower()))
        more = {_PAGE_KEYS[request.service][1]: str(end)} if end < len(items) else {}
        action_result = ActionResult({key: items[self.page : end], **more})
    return _serialized(self, action_result)


def serve(self: Any, environ: dict[str, Any], start_response: Any) -> Any:
    web = WebRequest(environ)
    if web.path == "/simulation":
        with _lock:
            settings.update(DEFAULTS | json.loads(web.get_data()))
            _clock.speed = settings["speed"]
            status, body = 200, _faults.schedule(settings["fault"], settings["fault_at"])
    elif web.path == "/simulation/revision":
        with _lock:
            status, body = 200, _changes.total()
    elif web.headers.get("X-Amz-Target", "").endswith(".GetAccountPlanState"):
        web.get_data()
        status, body = _account_plan(_principal(web.headers["Authorization"]))
    else:
        return _serve(self, environ, start_response)
    return Response(json.dumps(body), status, content_type="application/json")(environ, start_response)


def _account_plan(principal: str) -> tuple[int, Any]:
    request = Request("freetier", "GetAccountPlanState", {}, "us-east-1", principal)
    with _lock:
        if _fault(request) or (principal and denial(request, {})):
            return 400, {"__type": "AccessDeniedException", "message": "not authorized"}
    return 200, {"accountPlanType": "FREE" if settings["free_plan"] else "PAID"}


settings.update(DEFAULTS)
BaseResponse.call_action, BaseResponse.serialized = call_action, serialized
DomainDispatcherApplication.__call__ = serve
