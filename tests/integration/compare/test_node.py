"""The life cycle of Pods on Hanse's kubelet, against the recording of upstream's."""

import pytest

from tests.compare.node.suite import SUITE
from tests.compare.replay import assert_replays, sample
from tests.long_runs import long_run

SAMPLE = (
    "restart/Always-exit-0", "restart/Always-container-OnFailure-exit-0", "restart/rule-In-exit-42",
    "back-off/Always-exit-0", "init/OnFailure-exit-3", "init/rule-does-not-match",
    "sidecar/OnFailure-exit-5", "sidecar/job-succeeds", "sidecar/job-succeeds-although-sidecar-fails",
    "containers/exit-0-and-1", "sandbox/*",
    "delete/exit-0", "delete/no-image", "delete/in-back-off", "delete/init-exits-with-0", "deadline/no-image",
    "message/fallback-carriage-return", "message/invalid-utf-8",
    "probe/exec-with-long-output", "probe/exec-variables", "probe/tcp-refused", "probe/grpc-unknown-status",
    "probe/liveness-OnFailure-exit-0", "probe/sidecar-startup", "gate/two",
    "postStart/http-redirect-to-other-host", "postStart/http-refused", "preStop/exec-fails",
    "image-change/Never", "resize/by-restart-OnFailure", "ephemeral/runs", "volume/no-config-map",
    "image/pull-secrets", "image/upper-case", "configuration/root-user", "start/absent-command",
    "admission/affinity", "admission/port-taken-by-sidecar", "admission/out-of-cpu-for-init", "resources/guaranteed",
    "logs/long-line", "http/response-invalid-chunk", "http/response-status-503", "http/redirect-to-other-host",
)  # fmt: skip


@pytest.mark.timeout(900)
async def test_sample_matches_upstream():
    await assert_replays(SUITE, sample(SUITE, SAMPLE))


@long_run
@pytest.mark.timeout(1800)
async def test_all_scenarios_match_upstream():
    await assert_replays(SUITE)
