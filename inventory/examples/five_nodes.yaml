# Three masters that also run etcd, and two workers. Roles are assigned from the number of hosts.
name: five
ssh:
  user: admin
  become: true
  key: ~/.ssh/id_ed25519
hosts:
  - {name: m1, address: 192.0.2.11}
  - {name: m2, address: 192.0.2.12}
  - {name: m3, address: 192.0.2.13}
  - {name: w1, address: 192.0.2.21, labels: {disk: ssd}}
  - {name: w2, address: 192.0.2.22}
control_plane:
  # A healthy master holds this address, so kubectl keeps working if any one master is down.
  virtual_address: 192.0.2.100
