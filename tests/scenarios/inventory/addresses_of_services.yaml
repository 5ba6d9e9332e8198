# Address pools that contain a host or API address, overlap the Pod network, or are malformed.
inventory: |
  hosts: [{name: a, address: 192.0.2.20}]
  network:
    load_balancer_addresses:
      - 192.0.2.21-192.0.2.30
      - 192.0.2.16/29
      - 10.244.7.0/28
      - office
faults:
  - "5:7: network.load_balancer_addresses[1]: 192.0.2.16/29 has 192.0.2.20, which is a host's own or the API's; give unused ones"
  - "6:7: network.load_balancer_addresses[2]: 10.244.7.0/28 overlaps service_cidr or pod_cidr; use the hosts' network"
  - '7:7: network.load_balancer_addresses[3]: "office" is no address, network or range like 192.0.2.20-192.0.2.30'
