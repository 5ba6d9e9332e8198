# A port without a protocol means TCP, so 53/TCP and 53/UDP are two items and each manager keeps its own.
resource: services
steps:
  - {apply: {metadata: {name: s}, spec: {ports: [{port: 53, name: a}, {port: 53, protocol: UDP, name: b}]}}, manager: a}
  - apply: {metadata: {name: s}, spec: {ports: [{port: 81, name: c}]}}
    manager: b
    object:
      metadata: {name: s}
      spec: {ports: [{port: 53, name: a}, {port: 53, protocol: UDP, name: b}, {port: 81, name: c}]}
  - apply: {metadata: {name: s}, spec: {ports: [{port: 53, name: a}]}}
    manager: a
    object: {metadata: {name: s}, spec: {ports: [{port: 53, name: a}, {port: 81, name: c}]}}
    owns:
      a: [".spec.ports[port=53,protocol=\"TCP\"]", ".spec.ports[port=53,protocol=\"TCP\"].name",
          ".spec.ports[port=53,protocol=\"TCP\"].port"]
      b: [".spec.ports[port=81,protocol=\"TCP\"]", ".spec.ports[port=81,protocol=\"TCP\"].name",
          ".spec.ports[port=81,protocol=\"TCP\"].port"]
