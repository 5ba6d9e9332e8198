---
# The system users that services run as.
host_baseline_users:
  cluster:
    - {name: hanse-etcd, home: /var/lib/etcd}
    - {name: hanse-control, home: /nonexistent}
  federation:
    - {name: hanse-etcd, home: /var/lib/etcd}
    - {name: hanse-federation, home: /nonexistent}
    - {name: hanse-dns, home: /nonexistent}
# A federation's hosts run no Pods and forward no packets, so their kernel settings are not changed.
host_baseline_runs_pods: "{{ not hanse_cluster.dns_zone }}"
# Kernel settings that a node needs. A leading "-" marks a setting that the kernel may lack.
host_baseline_sysctl:
  net.ipv4.ip_forward: 1
  # Replies between two Pods of one node must also pass through the Service rules.
  -net.bridge.bridge-nf-call-iptables: 1
  net.ipv4.conf.all.rp_filter: 0
  net.ipv4.conf.default.rp_filter: 0
  # Overrides the strict pattern of some distributions, which systemd applies to each new interface. kube-proxy changes
  # the interfaces that exist.
  -net.ipv4.conf.*.rp_filter: 0
# Kernel modules that are loaded now and at every boot.
host_baseline_modules: [overlay, br_netfilter, veth, vxlan, nf_tables, nf_conntrack]
