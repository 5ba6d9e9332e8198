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
  - "5:7: network.load_balancer_addresses[1]: 192.0.2.16/29 contains 192.0.2.20, which a host or the API uses; specify unused addresses"
  - "6:7: network.load_balancer_addresses[2]: 10.244.7.0/28 overlaps service_cidr or pod_cidr; use addresses in the host network"
  - '7:7: network.load_balancer_addresses[3]: "office" is not an address, a network or a range like 192.0.2.20-192.0.2.30'
