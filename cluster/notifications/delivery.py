"""Sends to one receiver. A URL can contain a password or token, so errors never quote it or a response."""

import asyncio
import logging
import re
import ssl
from collections.abc import Sequence

import aiohttp
from yarl import URL

from cluster.clock import unix_time
from cluster.net.proxy_connections import session_for
from cluster.net.server_verification import verifying_context
from cluster.notifications import messages
from cluster.notifications.incidents import Incident
from cluster.notifications.receivers import Channel, Receiver
from cluster.problems import Problem, Severity

TIMEOUT = 10.0  # seconds
_ALERTS_PATH = "/api/v2/alerts"
_DISCARD = logging.NullHandler()
_REFUSALS = {
    rb"OK \(not found\)": "the service does not know this check; compare the URL with the one that it shows",
    rb"OK \(rate limited\)": "the service ignored the request, because it gets too many",
    rb'\{\s*"ok"\s*:\s*false': "it responded that the request has failed",
}
"""Responses with the status 200. Sources: Healthchecks.io's Pinging API, and Slack's Web API."""
_REFUSAL_BYTES = 64


class DeliveryError(Exception):
    """The receiver did not accept a message."""


async def send(receiver: Receiver, incident: Incident, source: str) -> None:
    """Send the start or the end of an incident. Raises DeliveryError."""
    match receiver.channel:
        case Channel.ALERTMANAGER:
            await send_alerts(receiver, [incident], source)
        case Channel.APPRISE if not receiver.error:
            try:
                await asyncio.to_thread(_send_with_apprise, receiver.url, incident, source)
            except DeliveryError:
                raise
            except Exception as error:  # it must not hold up other receivers, and its text may quote the URL
                raise DeliveryError(f"Apprise failed ({type(error).__name__})") from None
        case _:
            await _request(receiver, "POST", messages.as_webhook(incident, source))


async def send_alerts(receiver: Receiver, incidents: Sequence[Incident], source: str) -> None:
    """Raises DeliveryError."""
    alerts = [messages.as_alert(incident, source, unix_time()) for incident in incidents]
    await _request(receiver, "POST", alerts, path=_ALERTS_PATH)


async def ping(receiver: Receiver) -> None:
    """Raises DeliveryError."""
    await _request(receiver, "GET", None)


async def send_test(receiver: Receiver, source: str, now: float) -> None:
    """Raises DeliveryError."""
    if receiver.channel is Channel.HEARTBEAT:
        await ping(receiver)
    else:
        await send(receiver, Incident(Problem("Test", "This is a test.", severity=Severity.INFO), now), source)


async def _request(receiver: Receiver, method: str, content: object, path: str = "") -> None:
    if receiver.error:
        raise DeliveryError(receiver.error)
    url = URL(receiver.url)
    if path:
        url = url.with_path(url.path.rstrip("/").removesuffix(path) + path, keep_query=True)
    try:
        tls = await asyncio.to_thread(_tls, receiver.authorities) if url.scheme == "https" else True
    except OSError:
        raise DeliveryError("ca.crt contains no certificate") from None
    try:
        async with (
            session_for(receiver.url, timeout=aiohttp.ClientTimeout(total=TIMEOUT)) as session,
            session.request(method, url, json=content, ssl=tls, allow_redirects=False) as response,
        ):
            if not 200 <= response.status < 300:
                raise DeliveryError(f"it responded with HTTP status {response.status}")
            beginning = await _beginning(response)
            if why := next((why for pattern, why in _REFUSALS.items() if re.match(pattern, beginning)), ""):
                raise DeliveryError(why)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise DeliveryError(_describe(error)) from None


async def _beginning(response: aiohttp.ClientResponse) -> bytes:
    try:
        return await response.content.readexactly(_REFUSAL_BYTES)
    except asyncio.IncompleteReadError as short:
        return short.partial


def _tls(authorities: str) -> ssl.SSLContext:
    context = verifying_context(cadata=authorities)
    if authorities:
        context.load_default_certs()
    return context


def _describe(error: Exception) -> str:
    match error:
        case TimeoutError():
            return f"it did not respond within {TIMEOUT:.0f} s"
        case aiohttp.ClientConnectorCertificateError():
            return "its certificate is not trusted; if it has a private CA, add the key ca.crt to the Secret"
        case aiohttp.ClientConnectorDNSError():
            return "its name does not resolve"
        case aiohttp.ClientConnectorError():
            return "cannot connect to it"
        case _:
            return f"the request failed ({type(error).__name__})"


def _send_with_apprise(url: str, incident: Incident, source: str) -> None:
    """Blocks."""
    for library in ("apprise", "urllib3", "oauthlib", "requests_oauthlib"):  # their lines contain URLs and tokens
        logging.getLogger(library).propagate = False
        logging.getLogger(library).addHandler(_DISCARD)
    import apprise  # late, because it loads a module for each of its services

    services = apprise.Apprise()
    if not services.add(url):
        raise DeliveryError("Apprise does not accept the URL")
    kind = {
        Severity.CRITICAL: apprise.NotifyType.FAILURE,
        Severity.WARNING: apprise.NotifyType.WARNING,
        Severity.INFO: apprise.NotifyType.INFO,
    }[incident.problem.severity]
    if not services.notify(
        title=messages.title(incident, source),
        body=messages.body(incident),
        notify_type=apprise.NotifyType.SUCCESS if incident.has_ended else kind,
        body_format=apprise.NotifyFormat.TEXT,
        timeout=3 * TIMEOUT,
    ):
        raise DeliveryError("the service did not accept the message; `apprise -vv -b test` with the URL shows why")
