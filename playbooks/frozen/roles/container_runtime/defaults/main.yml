---
# The sandbox image, which is part of the release.
container_runtime_pause_image: hanse.local/pause:1
# Never lower oom_score_adj below containerd's own. Required on hosts that are containers themselves.
container_runtime_restrict_oom_score_adj: true
