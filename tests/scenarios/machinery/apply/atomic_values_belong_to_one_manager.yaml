# A selector is atomic, so a second manager that adds a label to it conflicts.
resource: services
steps:
  - {apply: {metadata: {name: s}, spec: {selector: {app: web}}}, manager: a, owns: {a: [".spec.selector"]}}
  - apply: {metadata: {name: s}, spec: {selector: {tier: front}}}
    manager: b
    conflict: 'Apply failed with 1 conflict: conflict with "a": .spec.selector'
  - apply: {metadata: {name: s}, spec: {selector: {tier: front}}}
    manager: b
    force: true
    object: {metadata: {name: s}, spec: {selector: {tier: front}}}
    owns: {b: [".spec.selector"]}
