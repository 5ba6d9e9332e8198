"""The keys of a federation's store file are copied into the data of a real etcd member."""

import asyncio
import base64
import inspect
import json
import subprocess
import sys

from cluster.snapshots.store_file import current_keys, seal_copy
from cluster.store.generated import etcd_pb2 as pb
from cluster.store.opening import open_backend
from provisioner.actions.nodes import fill_etcd
from provisioner.actions.nodes.first_member import requests_for
from tests.integration.conftest import etcd_program
from tests.integration.etcd.members import Members
from tests.waiting import eventually

LARGE = bytes(range(256)) * 4096


async def write_store(path):
    store = open_backend([f"embedded://{path}"])
    lease = await store.grant_lease(3600)
    for key, value, own in ((b"/a", b"old", 0), (b"/gone", b"", 0), (b"/event", b"e", lease), (b"/a", LARGE, 0)):
        await store.txn([], [pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=own))])
    await store.delete(b"/gone")
    await store.close()
    return lease


def test_the_current_keys_get_higher_revisions_and_other_data_is_never_replaced(tmp_path):
    lease, members = asyncio.run(write_store(tmp_path / "store.db")), Members(tmp_path, 1)
    seal_copy(tmp_path / "store.db")
    keys, leases = current_keys(tmp_path / "store.db")
    job = {"programs": str(members.tools.absolute()), "data": str(tmp_path / "m0"), "name": "m0", "token": "t"}
    job |= {"peer_url": members.peer(0), "bump": 10**9, "quota": 2**30, "keys": 2}

    def fill(keys):
        argv = [sys.executable, "-I", "-c", inspect.getsource(fill_etcd), json.dumps(job)]
        return subprocess.run(argv, input=b"".join(requests_for(keys, leases)), capture_output=True, check=False)

    def read():
        argv = [members.tools / "etcdctl", f"--endpoints={members.urls[0]}", "get", "", "--prefix", "-wjson"]
        return subprocess.run(argv, capture_output=True, check=False).stdout

    assert b"etcd has 1 of 2 keys" in fill(keys[:1]).stderr
    assert (done := fill(keys)).returncode == 0, done.stderr
    members.run(0, etcd_program())
    try:
        eventually(read, "etcd serves")
        stored = json.loads(read())["kvs"]
    finally:
        members.stop(0)
    found = [(base64.b64decode(kv["key"]), base64.b64decode(kv["value"]), kv.get("lease")) for kv in stored]
    assert found == [(b"/a", LARGE, None), (b"/event", b"e", lease)]
    assert all(kv["mod_revision"] > 10**9 for kv in stored)
    (tmp_path / "m0/member" / fill_etcd.MARK).unlink()
    assert b"the data of another etcd" in fill(keys).stderr
