"""etcd snapshots on the operator's machine: encryption, naming and retention."""
