# Applying the current value shares its ownership. The field stays until the last owner omits it.
resource: deployments.apps
steps:
  - {apply: {metadata: {name: d}, spec: {replicas: 2}}, manager: a}
  - apply: {metadata: {name: d}, spec: {replicas: 2}}
    manager: b
    owns: {a: [".spec.replicas"], b: [".spec.replicas"]}
  - apply: {metadata: {name: d}}
    manager: a
    object: {metadata: {name: d}, spec: {replicas: 2}}
    owns: {b: [".spec.replicas"]}
  - apply: {metadata: {name: d}}
    manager: b
    object: {metadata: {name: d}}
    owns: {}
