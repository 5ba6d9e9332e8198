"""Runs the apiserver as several processes on one port. See cluster/decisions/0012-apiserver-worker-processes.md."""
