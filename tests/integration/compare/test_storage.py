"""CSI drivers, claims and attachments behave as they do with upstream's components."""

import pytest

from tests.compare.differences import matches
from tests.compare.replay import assert_replays
from tests.compare.storage.suite import SUITE
from tests.compare.suite import Scenario
from tests.long_runs import long_run

QUICK = (
    "mount/attached", "mount/options", "mount/sub-path", "mount/block", "mount/finished-pod", "mount/wrong-node",
    "fs-group/default", "fs-group/by-driver", "secrets/present", "secrets/missing-for-stage", "secrets/republish-fails",
    "inline/published", "generic/life", "shared/two-pods", "shared/multi-attach",
    "expand/online", "expand/older-resizer", "expand/done-by-another-node", "expand/read-only",
    "expand/online-OUT_OF_RANGE", "expand/at-mount-INTERNAL", "expand/offline-only", "usage/reported",
    "register/and-leave", "register/huge-limit", "register/info-fails", "register/never", "register/two-volumes-wait",
    "register/container-restarts-without-driver", "attach/fails-and-pod-deleted", "detach/fails",
    "fail/NodeStageVolume-*-and-pod-deleted", "fail/NodePublishVolume-block", "driver-restart/during-NodePublishVolume",
    "kubelet-restart/during-NodeUnpublishVolume",
    "bind/*", "reclaim/*", "protect/volume*", "schedule/late-provisioned", "schedule/volume-limit",
)  # fmt: skip


def _is_quick(scenario: Scenario) -> bool:
    return any(matches(pattern, scenario.name) for pattern in QUICK)


@pytest.mark.timeout(900)
async def test_main_scenarios():
    await assert_replays(SUITE, [scenario for scenario in SUITE.scenarios() if _is_quick(scenario)])


@long_run
@pytest.mark.timeout(1800)
async def test_other_scenarios():
    await assert_replays(SUITE, [scenario for scenario in SUITE.scenarios() if not _is_quick(scenario)])
