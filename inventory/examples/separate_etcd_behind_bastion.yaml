# Dedicated etcd hosts, SSH through a bastion, more frequent snapshots,
# and a Pod network that uses plain routes on one network segment.
name: bank
ssh:
  user: ops
  become: true
  bastion: jump@198.51.100.7:22
hosts:
  - {name: etcd-a, address: 192.0.2.31, roles: [etcd]}
  - {name: etcd-b, address: 192.0.2.32, roles: [etcd]}
  - {name: etcd-c, address: 192.0.2.33, roles: [etcd]}
  - {name: api-a, address: 192.0.2.41, roles: [master, node]}
  - {name: api-b, address: 192.0.2.42, roles: [master, node]}
  - name: work-a
    address: 192.0.2.51
    roles: [node]
    labels: {topology.kubernetes.io/zone: cellar}
    taints: ["dedicated=batch:NoSchedule"]
  - {name: work-b, address: 192.0.2.52, roles: [node]}
etcd:
  snapshot_interval: 10  # minutes; the members take turns
  snapshots_kept: 48     # per host
network:
  service_cidr: 10.32.0.0/16
  pod_cidr: 10.48.0.0/14
  pod_network: host-routes
control_plane:
  extra_names: [api.bank.example]
