# Typos: each is reported with its position and a suggested correction.
inventory: |
  nmae: x
  hosts:
    - name: A
      adress: 192.0.2.1
      roles: [maste]
  network: {pod_network: vxlam, node_mask_size: "24"}
faults:
  - '1:1: nmae: unknown key; did you mean "name"?'
  - '3:5: hosts[0].name: "A" is not allowed; expected dot-separated labels of lower-case letters, digits and hyphens, at most 63 characters in total'
  - '3:5: hosts[0]: "address" is missing: IP address or host name at which the other hosts reach this host. Optional if `name` resolves.'
  - '4:5: hosts[0].adress: unknown key; did you mean "address"?'
  - '5:13: hosts[0].roles[0]: unknown value "maste"; did you mean "master"?'
  - '6:11: network.pod_network: unknown value "vxlam"; did you mean "vxlan"?'
  - "6:31: network.node_mask_size: expected an integer, got '24'"
