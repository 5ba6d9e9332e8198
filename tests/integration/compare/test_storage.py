"""CSI drivers, claims and attachments behave as they do with upstream's components."""

import pytest

from tests.compare.replay import assert_replays, sample
from tests.compare.storage.suite import SUITE
from tests.long_runs import long_run

SAMPLE = (
    "mount/options", "mount/sub-path", "mount/block", "mount/wrong-node", "fs-group/by-driver",
    "secrets/missing-for-stage", "secrets/republish-fails", "inline/published", "generic/life", "shared/multi-attach",
    "expand/online", "expand/done-by-another-node", "expand/online-OUT_OF_RANGE", "usage/reported",
    "register/and-leave", "register/huge-limit", "register/info-fails", "register/two-volumes-wait",
    "register/container-restarts-without-driver", "attach/fails-and-pod-deleted", "detach/fails",
    "fail/NodeStageVolume-DEADLINE_EXCEEDED-and-pod-deleted", "driver-restart/during-NodePublishVolume",
    "kubelet-restart/during-NodeUnpublishVolume",
    "bind/*", "reclaim/*", "protect/volume*", "schedule/late-provisioned",
)  # fmt: skip


@pytest.mark.timeout(900)
async def test_sample_matches_upstream():
    await assert_replays(SUITE, sample(SUITE, SAMPLE))


@long_run
@pytest.mark.timeout(1800)
async def test_all_scenarios_match_upstream():
    await assert_replays(SUITE)
