"""Containers see the same under Hanse's kubelet as under upstream's, and its endpoints have the same shape."""

import pytest

from tests.compare.containers.suite import SUITE
from tests.compare.replay import assert_replays, sample
from tests.long_runs import long_run

SAMPLE = (
    "endpoints/*",
    "volumes/update/user-and-fs-group", "volumes/local/different-OnRootMismatch", "volumes/kinds/root",
    "volumes/items/fs-group", "volumes/token/different-users", "volumes/changed-by-init/root", "volumes/optional",
    "volumes/downward/fields", "volumes/size/pod-limit", "volumes/image", "volumes/missing/projected",
    "volumes/missing/medium", "volumes/nested/config-map/inner-first", "volumes/nested/file-over-a-key",
    "volumes/sub-path/missing/host/fs-group", "volumes/sub-path/files/root", "volumes/sub-path/expression",
    "volumes/sub-path/expression-empty", "volumes/sub-path/link-outside", "volumes/recursive/Enabled",
    "volumes/propagation/Bidirectional", "volumes/over/hosts", "volumes/host-path/existing",
    "volumes/host-path/File/directory",
    "environment/expansion", "environment/sources", "environment/file", "environment/missing/secret-key",
    "environment/service-links-true",
    "security/overridden", "security/container/capabilities", "security/container/privileged",
    "security/pod/seccomp-local", "security/groups/Strict", "security/non-root/user-name", "security/sysctls/slashes",
    "command/stdin-tty", "names/fqdn", "names/aliases", "dns/ClusterFirst/config", "dns/too-many-searches",
    "namespaces/shareProcessNamespace", "namespaces/users",
    "resources/overhead-*", "resources/pod-level", "resources/guaranteed",
)  # fmt: skip


@pytest.mark.timeout(900)
async def test_sample_matches_upstream() -> None:
    await assert_replays(SUITE, sample(SUITE, SAMPLE))


@long_run
@pytest.mark.timeout(1800)
async def test_all_scenarios_match_upstream() -> None:
    await assert_replays(SUITE)
