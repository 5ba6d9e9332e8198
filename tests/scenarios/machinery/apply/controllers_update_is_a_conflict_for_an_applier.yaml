# An autoscaler updates replicas and takes ownership of the field. The applier's conflict names the new owner.
resource: deployments.apps
steps:
  - {apply: {metadata: {name: d}, spec: {replicas: 1}}, manager: a}
  - {update: {spec: {replicas: 5}}, manager: hpa, owns: {hpa: [".spec.replicas"]}}
  - apply: {metadata: {name: d}, spec: {replicas: 1}}
    manager: a
    conflict: 'Apply failed with 1 conflict: conflict with "hpa" using apps/v1: .spec.replicas'
  - {apply: {metadata: {name: d}}, manager: a, object: {metadata: {name: d}, spec: {replicas: 5}}}
