"""
Fuzz one parser with coverage guidance: `python -m tests.fuzz TARGET DIRECTORY [libFuzzer flags]`.

DIRECTORY keeps the corpus and any failing input. To reproduce a failure, pass its content to the target's `check`.
"""

import importlib
import sys
from pathlib import Path
from typing import Any


def main() -> None:
    name, directory, *flags = sys.argv[1:]
    atheris: Any = importlib.import_module("atheris")
    with atheris.instrument_imports(include=["cluster"]):
        from tests.fuzz.targets import TARGETS

        for lazy in ("cluster.machinery.yaml_document", "cluster.api.cel.strings"):
            importlib.import_module(lazy)
    corpus = Path(directory, name)
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(TARGETS[name].seeds):
        (corpus / f"seed-{number}").write_bytes(seed)
    limits = ["-max_len=4096", "-timeout=20", "-rss_limit_mb=1024", f"-artifact_prefix={corpus}-"]
    atheris.Setup([sys.argv[0], *limits, *flags, str(corpus)], TARGETS[name].check)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
