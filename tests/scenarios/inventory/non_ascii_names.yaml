# Names in a certificate must be ASCII (punycode).
inventory: |
  hosts: [{name: a, address: 192.0.2.1}]
  control_plane: {extra_names: ["*.example.com", münchen.example]}
faults:
  - '2:48: control_plane.extra_names[1]: "münchen.example" is not allowed; expected ASCII (Punycode) DNS names, such as xn--mnchen-3ya.example'
