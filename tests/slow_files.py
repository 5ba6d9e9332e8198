"""
The test files that start first when pytest has workers, so that the workers finish at about the same time.

Only a file that takes about a minute or more is worth listing. The others fill the gaps in any order.
"""

SLOW_FILES = (
    "tests/integration/apiserver/test_golden_replay.py",
    "tests/integration/badinput/",
    "tests/integration/compare/",
    "tests/integration/federation/test_charts.py",
    "tests/integration/federation/test_dashboard.py",
    "tests/integration/federation/test_runbooks.py",
    "tests/integration/network/test_virtual_address.py",
    "tests/integration/test_aws_commands.py",
    "tests/integration/test_clouds.py",
    "tests/integration/test_page_tasks.py",
    "tests/integration/test_web_page.py",
    "tests/unit/federation/simulated/test_moves_with_data.py",
)
