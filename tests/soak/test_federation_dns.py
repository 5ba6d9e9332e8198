"""Two federations and a user make hundreds of changes in one BIND zone without touching each other's records."""

from pathlib import Path

import pytest

from tests.integration.federation.interleaved_zone import interleaved
from tests.integration.federation.name_servers import missing, name_server
from tests.seeds import SEED


@pytest.mark.skipif(bool(missing("bind")), reason=missing("bind") or "installed")
@pytest.mark.timeout(600)
async def test_interleaved_changes_touch_no_foreign_record(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async with name_server("bind", tmp_path) as port:
        counted = await interleaved(port, 500, seed=SEED)
    with capsys.disabled():
        print(f"\n{counted}")
    assert counted.faults == []
