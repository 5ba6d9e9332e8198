"""Reads and writes the release in one of Helm's records, which is a Secret or a ConfigMap. Pure."""

import base64
import gzip
import zlib

import orjson

from cluster.machinery.objects import Object

_MAX_RELEASE_BYTES = 64 * 2**20


def read_release(record: Object) -> Object:
    """Return the decoded release. Raises ValueError."""
    text = base64.b64decode(record["data"]["release"]) if record["kind"] == "Secret" else record["data"]["release"]
    try:
        release = orjson.loads(zlib.decompressobj(wbits=31).decompress(base64.b64decode(text), _MAX_RELEASE_BYTES))
    except zlib.error as error:
        raise ValueError(str(error)) from error
    if not isinstance(release, dict):
        raise ValueError("the release is not a JSON object")
    return release


def write_release(record: Object, release: Object) -> None:
    encoded = base64.b64encode(gzip.compress(orjson.dumps(release), mtime=0))
    record["data"]["release"] = (base64.b64encode(encoded) if record["kind"] == "Secret" else encoded).decode()
