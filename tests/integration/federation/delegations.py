"""The life of a delegation from example.com, for the tests of every provider."""

import pytest

from federation.dns.providers.choose import ProviderOptions
from federation.errors import WrongInputError
from federation.host import dns_delegation
from federation.host.home import FederationConfig

CHILD = "fed.example.com"


async def check_delegation(parent: ProviderOptions, monkeypatch: pytest.MonkeyPatch, hidden: str = "") -> None:
    """`hidden` is a name in CHILD that the parent has. Only tests/machines has name servers on port 53 to query."""

    async def delegate(*hosts: int, remove: bool = False, force: bool = False, dry_run: bool = False) -> list[str]:
        answers = {(f"ns{number}.{CHILD}", "A"): [f"192.0.2.{host}"] for number, host in enumerate(hosts, 1)}
        answers[CHILD, "NS"] = [*(name for name, _ in answers), "secondary.example.net"]

        async def query(_: FederationConfig, name: str, rtype: str) -> tuple[int, list[str]]:
            return 5, answers.get((name, rtype), [])

        monkeypatch.setattr(dns_delegation, "query_embedded", query)
        config = FederationConfig("fed", CHILD, provider="static")
        edits, _ = await dns_delegation.delegate(config, parent, remove=remove, force=force, dry_run=dry_run)
        return [f"{'+' if edit.after else '-'}{edit.name.partition('.')[0]}" for edit in edits]

    if hidden:
        with pytest.raises(WrongInputError) as refusal:
            await delegate(1, 2, 3)
        assert f"would hide: {hidden}" in refusal.value.why
    for dry_run in (True, False):
        assert await delegate(1, 2, 3, force=bool(hidden), dry_run=dry_run) == ["+ns1", "+ns2", "+ns3", "+fed"]
    assert await delegate(1, 2, 3) == []
    assert await delegate(1, 4) == ["+ns2", "+fed", "-ns3"]
    for remove in (False, True):
        with pytest.raises(WrongInputError) as refusal:
            await delegate(7, 8, remove=remove)
        assert "is delegated to other name servers" in refusal.value.why
    assert sorted(await delegate(1, 4, remove=True)) == ["-fed", "-ns1", "-ns2"]
    assert await delegate(1, 4, remove=True) == []
