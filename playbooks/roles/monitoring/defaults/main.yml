---
# The directory of Prometheus's database. It is kept when monitoring is disabled.
monitoring_data_dir: /var/lib/hanse/prometheus
# The scrape interval.
monitoring_interval: 30s
# The scrape timeout.
monitoring_timeout: 20s
# Ports that Hanse assigns instead of the programs' defaults.
monitoring_node_exporter_address: 127.0.0.1:10251
# Endpoints of the masters. The leading controller manager serves kube-state-metrics, whose labels describe the objects.
monitoring_master_jobs:
  - {job: apiserver, port: 6443, path: /metrics}
  - {job: kube-controller-manager, port: 10257, path: /metrics}
  - {job: kube-scheduler, port: 10259, path: /metrics}
  - {job: kube-state-metrics, port: 10257, path: /metrics/objects, own_labels: true}
# Endpoints of the kubelet, including those that it proxies for services that listen only on loopback.
monitoring_node_jobs:
  - {job: kubelet, path: /metrics}
  - {job: kubelet, path: /metrics/cadvisor}
  - {job: kube-proxy, path: /metrics/kube-proxy}
  - {job: kube-dns, path: /metrics/cluster-dns}
  - {job: node-exporter, path: /metrics/node-exporter}
  # These run on all nodes or on none.
  - {job: ingress, path: /metrics/ingress}
  - {job: log-shipper, path: /metrics/log-shipper}
# Proxied endpoints of services that run on only some nodes. `hosts` is the name of their list.
monitoring_some_nodes_jobs:
  - {job: etcd, path: /metrics/etcd, hosts: etcd}
# The sample limit per Pod. A scrape with more samples is dropped.
monitoring_pod_samples: 5000
# Ignore the short-lived interfaces and mounts of Pods, which cAdvisor's metrics cover.
monitoring_pod_devices: ^(veth.*|cali.*|lxc.*|cni.*|lo)$
monitoring_pod_mounts: ^/(dev|proc|sys|run|var/lib/(containerd|kubelet)/.+)($|/)
