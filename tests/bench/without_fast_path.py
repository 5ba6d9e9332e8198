"""Run the apiserver with its fast path disabled and nothing else changed, as a baseline for benchmarks."""

import sys
from unittest import mock

from cluster.apiserver import app, process

if __name__ == "__main__":
    with (
        mock.patch.object(app, "FastReads", return_value=None),
        mock.patch.object(app, "FastWrites", return_value=None),
    ):
        sys.exit(process.run(sys.argv[1:]))
