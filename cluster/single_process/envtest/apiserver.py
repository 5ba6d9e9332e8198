"""The program that envtest starts as `kube-apiserver`: Hanse's apiserver with upstream's flag defaults."""

import argparse
import sys
from collections.abc import Sequence

from cluster.apiserver import process
from cluster.apiserver.flags.upstream_defaults import with_upstream_defaults
from cluster.single_process.envtest.store_location import embedded_store_of


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("kube-apiserver", add_help=False, allow_abbrev=False)
    parser.add_argument("--etcd-servers", default="")
    store = embedded_store_of(parser.parse_known_args(argv)[0].etcd_servers)
    return process.run([*with_upstream_defaults(argv), *([f"--etcd-servers={store}"] if store else [])])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
