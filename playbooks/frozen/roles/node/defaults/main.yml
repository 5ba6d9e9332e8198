---
# The maximum number of Pods on a node.
node_max_pods: 110
# This host's own apiserver, if it has one.
node_own_api_server: "https://{{ hanse_host.address }}:6443"
# The apiserver that this host tries first: its own, or one chosen by a hash of its name. That spreads the load, and
# adding or removing other nodes does not change the choice.
node_first_api_server: >-
  {{ hanse_cluster.api_servers.index(node_own_api_server)
  if node_own_api_server in hanse_cluster.api_servers
  else (inventory_hostname | hash('md5') | int(base=16)) % (hanse_cluster.api_servers | length) }}
# Every apiserver, in the order in which this host tries them.
node_api_servers: >-
  {{ hanse_cluster.api_servers[(node_first_api_server | int) :]
  + hanse_cluster.api_servers[: (node_first_api_server | int)] }}
# The kubelet and containerd must use the same cgroup driver.
node_cgroup_driver: "{{ hanse_host.cgroup_driver | default('cgroupfs') }}"
