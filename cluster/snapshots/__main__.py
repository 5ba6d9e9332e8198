"""
`python -m cluster.snapshots`: take one snapshot of this host's etcd member. Started by a systemd timer.

The host cannot decrypt the snapshot: only the operator has the private key.
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from cluster import settings
from cluster.clock import utc_now
from cluster.snapshots.programs import OWN_MEMBER, EtcdPrograms
from cluster.snapshots.take import Plan, SnapshotError, take


def parse_flags(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="etcd-snapshot", description=__doc__, allow_abbrev=False)
    add = parser.add_argument
    add("--cluster", required=True, help="cluster name, used in file names and labels")
    add("--seal-key", required=True, type=Path, help="file with the cluster's public key for encrypting snapshots")
    add("--folder", type=Path, default=Path(settings.SNAPSHOT_DIR), help="snapshot directory (%(default)s)")
    add("--keep", type=int, required=True, help="number of snapshots to keep")
    add("--endpoint", default=OWN_MEMBER, help="etcd member URL (%(default)s)")
    add("--etcd-programs", type=PurePosixPath, default=EtcdPrograms().folder, help="etcdctl directory (%(default)s)")
    return parser.parse_args(argv)


def main(argv: Sequence[str] | None = None) -> int:
    flags = parse_flags(sys.argv[1:] if argv is None else argv)
    try:
        plan = Plan(
            cluster=flags.cluster,
            folder=flags.folder,
            keep=flags.keep,
            public_key=flags.seal_key.read_bytes(),
            etcd=EtcdPrograms(folder=flags.etcd_programs, endpoint=flags.endpoint),
        )
        taken = take(plan, utc_now())
    except (SnapshotError, OSError, ValueError) as error:
        sys.stderr.write(f"no snapshot was taken: {error}\n")
        return 1
    size, packed = taken.bytes / 1e6, taken.snapshot.path.stat().st_size / 1e6
    sys.stdout.write(f"{taken.snapshot.name}: {taken.objects} objects, {size:.1f} MB, {packed:.1f} MB encrypted\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
