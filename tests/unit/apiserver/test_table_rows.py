"""A cached Table row equals one that is printed at the time of the request."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import orjson
import pytest

from cluster.api import printers, resources
from cluster.apiserver.reads.table_rows import encoded_cells
from cluster.store.encoding import Entry, encode_stored

THEN = "2026-01-01T00:00:00Z"
RESTARTED = {"name": "c", "restartCount": 2, "lastState": {"terminated": {"finishedAt": "2026-01-01T00:00:30Z"}}}
OBJECTS = {
    "pods": {"spec": {"containers": [{"name": "c"}]}, "status": {"containerStatuses": [RESTARTED]}},
    "events": {"message": '100% of "%b" and %s', "firstTimestamp": THEN, "eventTime": "2026-01-01T00:00:00.700000Z"},
    "jobs.batch": {"spec": {"template": {"spec": {}}}, "status": {"startTime": THEN}},
    "configmaps": {},
}


@pytest.mark.parametrize("name", OBJECTS)
def test_ages_advance_without_printing_the_object_again(name):
    resource, printed = resources.named(name), []
    metadata = {"name": "a", "creationTimestamp": THEN}
    obj = {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": metadata, **OBJECTS[name]}
    entry = Entry(encode_stored(obj), 1)
    kind = SimpleNamespace(id=1, resource=resource, printed=lambda row: printed.append(row) or row.decode())

    for seconds in (-5, -0.5, 0, 45.5, 130, 4000, 10**6, 10**9):
        now = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)
        assert orjson.loads(encoded_cells(kind, entry, now.timestamp())) == printers.cells(resource, obj, now)
    assert len(printed) == 1
