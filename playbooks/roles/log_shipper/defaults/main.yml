---
# Credentials and CA of the receiver.
log_shipper_files: /etc/kubernetes/log-shipper
# The services whose journal is shipped.
log_shipper_services:
  - etcd
  - kube-apiserver
  - kube-controller-manager
  - kube-scheduler
  - containerd
  - kubelet
  - lease-guard
  - kube-proxy
  - cluster-dns
