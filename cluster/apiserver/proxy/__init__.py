"""Proxying of requests to kubelets, Pods, Services and extension API servers."""
