"""The workflows suit a repository without runners of its own. tests/soak/test_release.py checks their syntax."""

import yaml

from tests.groups.group import ROOT

JOBS = yaml.safe_load((ROOT / ".github/workflows/tests.yml").read_text())["jobs"]


def test_jobs_for_self_hosted_runners_start_only_if_the_repository_says_that_it_has_some():
    conditions = [job["if"] for job in JOBS.values() if "self-hosted" in job["runs-on"]]

    assert conditions
    assert all(condition.startswith("vars.SELF_HOSTED_RUNNERS == 'true' && ") for condition in conditions)
