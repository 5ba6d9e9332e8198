"""metrics.k8s.io: the resource usage of nodes, Pods and containers, for `kubectl top` and autoscalers."""
