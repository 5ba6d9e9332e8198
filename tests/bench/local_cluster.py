"""The programs and the $HANSE_HOME of the benchmarks' local clusters."""

import os
import pathlib
import sys

BIN = pathlib.Path(sys.executable).parent
HOME = pathlib.Path(os.environ.get("HANSE_BENCH_HOME", "/var/tmp/hanse-bench-home"))
