"""`federate migrate move` rejects arguments that it would otherwise ignore."""

import dataclasses

import pytest

from cluster.api.resources import DEPLOYMENTS, NAMESPACES
from federation.errors import WrongInputError
from federation.host.migrations import MoveOptions, _repository, _request

WEB, SHOP = (DEPLOYMENTS, "web"), (NAMESPACES, "shop")
DEFAULTS = {field.name: "" for field in dataclasses.fields(MoveOptions)} | {"namespace": "default"}


@pytest.mark.parametrize(
    ("named", "options", "reason"),
    [
        ([WEB, SHOP], {}, "moves alone"),
        ([SHOP], {"namespace": "other"}, "differs from namespace/shop"),
        ([(NAMESPACES, "..")], {}, "not the name of a namespace"),
        ([WEB], {"with_data": True, "leave_data": True}, "exclude each other"),
        ([WEB], {"rollback": True, "dry_run": True}, "no dry run"),
        ([WEB], {"excluded": ["pods"]}, "only to a namespace"),
        ([WEB], {"privileged": True}, "only to a namespace"),
        ([SHOP], {"storage_classes": ["fast"]}, "OLD=NEW"),
        ([WEB], {"storage_classes": ["old=new"]}, "needs --with-data"),
        ([SHOP], {"image": "restic"}, "need --with-data"),
    ],
)
async def test_contradictory_arguments_are_rejected(named, options, reason):
    with pytest.raises(WrongInputError, match=reason):
        await _request(None, named, MoveOptions(**DEFAULTS | options))


@pytest.mark.parametrize(
    ("location", "reason"), [("claim:nfs", "both clusters"), ("ftp:host", "not supported"), ("moves", "a password")]
)
def test_an_unusable_repository_is_rejected(location, reason, monkeypatch):
    monkeypatch.delenv("RESTIC_PASSWORD", raising=False)
    with pytest.raises(WrongInputError, match=reason):
        _repository(location)
