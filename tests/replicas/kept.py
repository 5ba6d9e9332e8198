"""Histories that are worth repeating. Each has what the ledger must have counted at its end."""

from tests.replicas.histories import run_history
from tests.replicas.worlds import Shape, World

QUICK = {
    "a node dies with the leader, and returns": (
        World(3, 3, Shape.TWO_CLAIMS),
        [(25, "cut_power", "source", 36)],
        {"promises": 2, "promotions": 2, "full transfers": 4},
    ),
    "a drain finds the replica's disk full": (
        World(3, 3),
        [(1, "fill_disk", "replica", 20), (0, "drain", "source", 15)],
        {"switches": 1, "missing writes": 0},
    ),
    "a term ends while its node cannot read the API": (
        World(4, 3),
        [(1, "cut_to_api", "source", 30), (2, "reboot", "replica", 30)],
        {"promotions": 0},
    ),
    "a deleted Node is given up while its machine runs": (
        World(4, 1),
        [(1, "delete_node", "source", 35), (3, "give_up")],
        {"promotions": 1},
    ),
}
SLOW = {
    "a node is switched off as soon as its drain has ended": (
        World(4, 3),
        [(1, "delay_kubelet", "replica", 60), (2, "drain_and_cut_power", "source", 60)],
        {"switches": 1, "promotions": 0, "missing writes": 0},
    ),
    "a shutdown waits for a slow switch": (
        World(4, 3),
        [(1, "reboot", "source", 60), (0.4, "delay_kubelet", "replica", 60)],
        {"switches": 1, "promotions": 0},
    ),
    "a node that answers loses its lease": (
        World(4, 3),
        [(25, "cut_outgoing", "source", 60)],
        {"promises": 1, "promotions": 1, "missing writes": 0},
    ),
    "a disk turns read-only": (World(4, 3), [(25, "fail_disk", "source", 60)], {"promises": 1, "promotions": 1}),
    "the new node dies while the drained one is still cordoned": (
        World(4, 3),
        [(1, "drain", "source", 120), (15, "cut_power", "source", 80)],
        {"switches": 2, "promotions": 1},
    ),
    "an upgrade reaches the replica's node last": (
        World(4, 3),
        [(1, "run_old_kubelet", "replica", 30)],
        {"full transfers": 1},
    ),
    "a node dies with the leader just after its term has begun": (
        World(3, 3),
        [(3, "cut_power", "source", 45)],
        {"promises": 1, "promotions": 1},
    ),
    "a node is given up before its first copy": (
        World(4, 3),
        [(1, "isolate", "source", 70), (26, "give_up")],
        {"promotions": 1},
    ),
    "a node returns quickly without its files": (World(4, 3), [(1, "replace_disk", "source", 5)], {"promotions": 1}),
    "a late request closes an unused volume": (
        World(3, 3),
        [(1, "stop_application", "source", 10), (5, "close_late")],
        {"switches": 0},
    ),
    "the witness falls silent while the kubelet is stopped": (
        World(4, 3),
        [(1, "stop_kubelet", "source", 70), (40, "cut_to_kubelet", "replica", 15)],
        {"promotions": 0},
    ),
    "a node returns from a reboot without having switched": (
        World(3, 3, seed=2),
        [(1, "cut_to_kubelet", "source", 60), (2, "reboot", "source", 30)],
        {"promotions": 0},
    ),
    "a restored record promotes the same replica again": (
        World(4, 3, Shape.IDLE),
        [(1, "cut_power", "source", 170), (110, "restore_etcd"), (20, "give_up")],
        {"promotions": 2, "missing writes": 0},
    ),
    "a restored record names the replica's node, and the node with the files is down": (
        World(4, 3, Shape.TWO_CLAIMS),
        [
            (25, "drain", "source", 20),
            (40, "cut_power", "source", 150),
            (1, "restore_etcd"),
            (80, "continue_from_copy"),
        ],
        {"promotions": 0, "missing writes": 4, "own copies": 2},
    ),
    "a restored record names a node with an old copy, and a third node has a newer one": (
        World(6, 3, Shape.TWO_CLAIMS),
        [
            *((25, "drain", "source", 15), (20, "cut_power", "replica", 200), (194, "cut_power", "source", 200)),
            *((1, "restore_etcd"), (80, "continue_from_copy")),
        ],
        {"promotions": 0, "missing writes": 2, "own copies": 2},
    ),
    "a restored record names a node without a directory, and a third node has a copy": (
        World(6, 3, Shape.TWO_CLAIMS),
        [
            *((25, "drain", "source", 15), (20, "cut_power", "replica", 150), (194, "cut_power", "source", 200)),
            *((1, "restore_etcd"), (80, "continue_from_copy")),
        ],
        {"promotions": 0, "missing writes": 2, "own copies": 2},
    ),
    "a restored record names a node that has been down since a switch, and the later files are retained": (
        World(6, 3, Shape.TWO_CLAIMS),
        [(25, "drain_and_cut_power", "source", 200), (194, "cut_power", "source", 200), (1, "restore_etcd")],
        {"promotions": 0, "retained claims": 2},
    ),
    "a restored record finds files on a node that was given up, and on the node that used them last": (
        World(3, 3),
        [(9, "drain", "source", 110), (8, "cut_power", "source", 40), (38, "restore_etcd")],
        {"promotions": 1, "own copies": 0, "retained claims": 1},
    ),
    "a lease outlasts an outage of the API and a cut from the witness": (
        World(4, 3, Shape.SHARED),
        [(1, "stop_api", "source", 60), (70, "cut_from_nodes", "source", 60)],
        {"promotions": 0, "missing writes": 0},
    ),
}


def run_kept(name: str) -> None:
    world, steps, counts = (QUICK | SLOW)[name]
    ledger = run_history(world, steps)
    assert {kind: ledger.counts[kind] for kind in counts} == counts, "\n".join(ledger.story)
