# A service CIDR inside the Pod CIDR, hosts inside both, and a node mask that is too short.
inventory: |
  hosts:
    - {name: a, address: 10.244.0.7}
    - {name: a, address: 10.244.0.7}
  network:
    service_cidr: 10.244.0.0/24
    pod_cidr: 10.244.0.0/16
    node_mask_size: 16
faults:
  - "2:15: hosts[0].address: 10.244.0.7 is within service_cidr 10.244.0.0/24; host addresses must be outside it"
  - "2:15: hosts[0].address: 10.244.0.7 is within pod_cidr 10.244.0.0/16; host addresses must be outside it"
  - '3:6: hosts[1].name: "a" is already the name of hosts[0]'
  - '3:15: hosts[1].address: "10.244.0.7" is already the address of hosts[0]'
  - "3:15: hosts[1].address: 10.244.0.7 is within service_cidr 10.244.0.0/24; host addresses must be outside it"
  - "3:15: hosts[1].address: 10.244.0.7 is within pod_cidr 10.244.0.0/16; host addresses must be outside it"
  - "6:3: network.pod_cidr: 10.244.0.0/16 overlaps service_cidr 10.244.0.0/24"
  - "7:3: network.node_mask_size: /16 is not a subnet of pod_cidr 10.244.0.0/16; it must be longer than /16"
