"""Recording the durations of test files."""

from tests.durations import updated


def test_a_run_updates_its_files_and_drops_fast_and_deleted_ones(tmp_path) -> None:
    for name in ("faster.py", "slower.py", "not_run.py", "new.py"):
        (tmp_path / name).touch()
    stored = {"faster.py": 30, "slower.py": 10, "not_run.py": 7, "deleted.py": 50}

    seconds = updated(stored, {"faster.py": 0.4, "slower.py": 20.6, "new.py": 6.0}, tmp_path)

    assert seconds == {"new.py": 6, "not_run.py": 7, "slower.py": 21}
