# Four etcd members tolerate no more failures than three. The inventory is rejected before any change.
inventory: |
  hosts:
    - {name: a, address: 192.0.2.1, roles: [etcd, master, node]}
    - {name: b, address: 192.0.2.2, roles: [etcd]}
    - {name: c, address: 192.0.2.3, roles: [etcd]}
    - {name: d, address: 192.0.2.4, roles: [etcd]}
faults:
  - "1:1: hosts: 4 etcd members are an even number: they tolerate the loss of 1, the same as 3; use 3 or 5"
