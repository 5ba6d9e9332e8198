# On the first apply to an object without managedFields, "before-first-apply" owns the existing fields.
resource: configmaps
live: {metadata: {name: m, uid: u}, data: {k: "1"}}
steps:
  - apply: {metadata: {name: m}, data: {k: "2"}}
    manager: a
    conflict: 'Apply failed with 1 conflict: conflict with "before-first-apply" using v1: .data.k'
  - apply: {metadata: {name: m}, data: {j: "2"}}
    manager: a
    object: {metadata: {name: m, uid: u}, data: {k: "1", j: "2"}}
    owns: {a: [".data.j"], before-first-apply: [".data", ".data.k"]}
