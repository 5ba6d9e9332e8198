# A second manager cannot change an owned value. With force, it takes ownership from the first manager.
resource: deployments.apps
steps:
  - {apply: {metadata: {name: d}, spec: {replicas: 1, paused: true}}, manager: a}
  - apply: {metadata: {name: d}, spec: {replicas: 3}}
    manager: b
    conflict: 'Apply failed with 1 conflict: conflict with "a": .spec.replicas'
  - apply: {metadata: {name: d}, spec: {replicas: 3}}
    manager: b
    force: true
    object: {metadata: {name: d}, spec: {replicas: 3, paused: true}}
    owns: {a: [".spec.paused"], b: [".spec.replicas"]}
