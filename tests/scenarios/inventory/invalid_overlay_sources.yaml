# Only networks and the two keywords reach the unit of kube-proxy.
inventory: |
  hosts: [{name: a, address: 192.0.2.1}]
  network: {overlay_sources: [nodes, 100.64.0.0/10, gateway], routed_sources: [any, nodes]}
faults:
  - '2:51: network.overlay_sources[2]: "gateway" is not any, nodes or a network like 192.0.2.0/24'
  - '2:83: network.routed_sources[1]: "nodes" is not any or a network like 192.0.2.0/24'
