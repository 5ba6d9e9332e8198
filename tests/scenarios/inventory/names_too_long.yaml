# A kubelet's certificate has the common name `system:node:NAME`, which is limited to 64 characters.
inventory: |
  hosts:
    - {name: a-name-of-52-characters.eu-central-1.compute.interna, address: 192.0.2.1}
    - {name: a-name-of-53-characters.eu-central-1.compute.internal, address: 192.0.2.2}
faults:
  - "3:6: hosts[1].name: the name has 53 characters, but a Node's certificate allows at most 52"
