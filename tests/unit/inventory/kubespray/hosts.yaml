all:
  vars:
    ansible_user: admin
  hosts:
    node1: {ansible_host: 198.51.100.11, ip: 192.0.2.11}
    node2: {ansible_host: 198.51.100.12, ip: 192.0.2.12}
    node3: {ansible_host: 198.51.100.13, ip: 192.0.2.13}
    node4: {ansible_host: 192.0.2.14, ansible_port: 2222}
  children:
    kube_control_plane:
      hosts:
        node[1:3]:
    etcd:
      children:
        kube_control_plane:
    kube_node:
      hosts:
        node4:
    calico_rr:
      hosts: {}
