"""Variables that an init container left in a file."""

from pathlib import Path

import pytest

from cluster.kubelet.containers.env_files import parse, read_files
from cluster.kubelet.containers.environment import MissingReference


def test_values_are_single_quoted_and_may_span_lines() -> None:
    text = "# made by init\n\nA='1'\n  B='two\nlines' # both\nC= 'x'\nA='later'\n"
    assert parse(text) == {"A": "1", "B": "two\nlines", "C": ""}


@pytest.mark.parametrize("text", ["A=1", "A = '1'", "='1'", "plain text", "A='1' more", "A='open"])
def test_invalid_lines_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="line 1"):
        parse(text)


def test_a_file_outside_its_volume_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("A='1'")
    volume = tmp_path / "volume"
    volume.mkdir()
    (volume / "good").write_text("A='1'")
    (volume / "bad").symlink_to("../secret")

    def container(path: str) -> dict[str, object]:
        reference = {"volumeName": "v", "path": path, "key": "A"}
        return {"env": [{"name": "A", "valueFrom": {"fileKeyRef": reference}}]}

    assert read_files(container("good"), {"v": volume}) == {("v", "good"): {"A": "1"}}
    with pytest.raises(MissingReference, match="leads out of its volume"):
        read_files(container("bad"), {"v": volume})
