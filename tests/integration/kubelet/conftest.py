"""Fixtures: one real containerd per test module, and a node on it. Tests are skipped if programs are missing."""

import uuid
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING

import pytest

from tests.cache_mutations import unmodified_caches as unmodified_caches
from tests.integration.kubelet.containerd_host import ContainerdHost, missing_programs, running_containerd
from tests.integration.kubelet.node import NodeUnderTest, running_node

if TYPE_CHECKING:
    from tests.integration.conftest import Api


@pytest.fixture(scope="module")
def host() -> Iterator[ContainerdHost]:
    if lacking := missing_programs():
        pytest.skip(f"a real containerd needs {', '.join(lacking)} here")
    with running_containerd() as containerd:
        yield containerd


@pytest.fixture
async def node(api: "Api", host: ContainerdHost) -> AsyncIterator[NodeUnderTest]:
    """A running node with a namespace of the same name."""
    name = f"node-{uuid.uuid4().hex[:8]}"
    await api.namespace(name)
    async with running_node(api, host, name) as running:
        yield running
