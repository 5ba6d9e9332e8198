"""A federation of two real control planes with hollow nodes, driven with kubectl."""

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.testing import control_plane
from federation.membership.join import join, wait_ready
from tests.federations.world import START_SECONDS
from tests.integration.federation.members import controllers
from tests.integration.federation.processes import Endpoint, federation_apiserver


@dataclass(frozen=True)
class Federation:
    api: Endpoint
    east: Endpoint
    west: Endpoint


@contextlib.contextmanager
def hollow_federation(home: Path) -> Iterator[Federation]:
    with (
        control_plane(hollow_nodes=1) as east,
        control_plane(hollow_nodes=1) as west,
        federation_apiserver(home, "--federation-name=prod") as api,
        controllers(api),
    ):

        async def join_both():
            async with ApiClient.from_kubeconfig(api.kubeconfig) as client:
                for name, plane in (("east", east), ("west", west)):
                    await join(client, name, load_kubeconfig(plane.kubeconfig))
                for name in ("east", "west"):
                    assert (await wait_ready(client, name, START_SECONDS))["status"]["phase"] == "Ready"

        asyncio.run(join_both())
        yield Federation(api, *(Endpoint(home, one.url, one.kubeconfig) for one in (east, west)))


def exists(endpoint: Endpoint, *what: str) -> bool:
    return bool(endpoint.did("get", *what, "--ignore-not-found", "-o=name"))
