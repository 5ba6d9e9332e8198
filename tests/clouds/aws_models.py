"""Share botocore's API models between sessions. Each session would parse them again, and moto creates many."""

import contextlib
import functools
from collections.abc import Iterator
from unittest import mock

from botocore.loaders import JSONFileLoader


@contextlib.contextmanager
def shared_models() -> Iterator[None]:
    load = functools.cache(JSONFileLoader().load_file)
    with mock.patch.object(JSONFileLoader, "load_file", staticmethod(load)):
        yield
