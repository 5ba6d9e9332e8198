"""Encryption, naming and retention of etcd snapshots, shared by the hosts that take them and the tools that restore."""
