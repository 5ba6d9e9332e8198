"""Seeded property test: host maps and certificates that change at runtime behave as after a reload and as specified."""

import asyncio
import random
import ssl
from dataclasses import replace

import pytest

from cluster.ingress.haproxy import manager
from cluster.ingress.publication import served_revisions
from cluster.ingress.routes import (
    ANY_HOST,
    Certificate,
    Endpoint,
    FixedResponse,
    Host,
    Labels,
    Listener,
    Match,
    Owner,
    PathKind,
    Protocol,
    Revision,
    Route,
    Share,
    Traffic,
    in_order,
)
from cluster.ingress.service import fallback_certificate
from tests.fakes.ingress_requests import Request, find
from tests.integration.ingress.conftest import IPV4, Front, running_haproxy
from tests.integration.ingress.raw_requests import NOW, seen
from tests.ports import free_port

STATUSES = range(410, 420)
"""Each route responds with one of these, which identifies it."""
HOSTS = (Host("a.b.test"), Host("b.test"), Host("b.test", Labels.MANY), Host("test", Labels.MANY), ANY_HOST)
PATHS = ("/", "/x", "/x/y", "/xy")
REQUESTS = [
    Request(host, path)
    for host in ("a.b.test", "c.b.test", "d.c.b.test", "b.test", "c.test", "other")
    for path in (*PATHS, "/X/y/z", "/x/y/z")
]


def route(host: Host, match: Match, status: int) -> Route:
    return Route("table", Owner(str(status), "shop", str(status)), host, match, (Share(FixedResponse(status)),))


def random_routes(generator: random.Random) -> tuple[Route, ...]:
    """Every backend and the longest chain of wildcards are always in use, so that no change needs a reload."""
    routes = [route(Host("fixed"), Match(f"/{status}"), status) for status in STATUSES]
    routes += [route(Host(name, Labels.MANY), Match("/fixed"), 410) for name in ("z", "y.z", "x.y.z", "w.x.y.z", "")]
    for host in generator.sample(HOSTS, generator.randint(0, len(HOSTS))):
        is_caseless = host != ANY_HOST and generator.random() < 0.3
        for path in generator.sample(PATHS, generator.randint(1, 3)):
            kind = generator.choice([PathKind.EXACT, PathKind.REGEX if is_caseless else PathKind.PREFIX])
            routes.append(
                route(host, Match(path, kind, ignore_case=kind is PathKind.REGEX), generator.choice(STATUSES))
            )
    return in_order(routes)


async def test_hosts_paths_and_certificates(
    front: Front, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(manager, "MIN_RELOAD_INTERVAL", 0)
    generator, pems = random.Random(1), [fallback_certificate(NOW) for _ in range(3)]

    async def apply(haproxy: Front, secure_port: int, state: Traffic, pem: str) -> Traffic:
        listeners = (
            Listener("http", haproxy.port, Protocol.HTTP, "table", falls_through=True),
            Listener("https", secure_port, Protocol.HTTPS, "table", certificates=(Certificate("own", pem),)),
        )
        traffic = replace(state, listeners=listeners)
        assert (await haproxy.manager.apply(traffic)).refusals == ()
        return traffic

    async def observed(haproxy: Front, secure_port: int) -> tuple[object, ...]:
        statuses = await seen(haproxy, *(request.host + request.path for request in REQUESTS))
        certificate = await asyncio.to_thread(ssl.get_server_certificate, (IPV4, secure_port))
        return statuses, certificate, await served_revisions([Endpoint(IPV4, haproxy.port)])

    async with running_haproxy(tmp_path_factory.mktemp("fresh"), monkeypatch) as fresh:
        port = free_port()
        for step in range(4):
            for change in range(3):
                state = Traffic(routes=random_routes(generator), revision=Revision(step, change))
                pem = generator.choice(pems)
                traffic = await apply(front, port, state, pem)
            new_port = free_port()  # forces a reload
            await apply(fresh, new_port, state, pem)
            statuses, certificate, revisions = await observed(front, port)
            assert (statuses, certificate, revisions) == await observed(fresh, new_port)
            routes = (find(traffic, replace(request, port=front.port)) for request in REQUESTS)
            assert statuses == [int(matched.owner.name) if matched else 404 for matched in routes]
            assert (pem.startswith(certificate.strip()), revisions) == (True, [state.revision])
        assert (front.manager.reloads, fresh.manager.reloads) == (1, 4)
