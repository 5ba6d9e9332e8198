# The items of a set are their own keys. Each manager adds and removes its own items.
resource: configmaps
steps:
  - {apply: {metadata: {name: m, finalizers: [example.com/a]}}, manager: a}
  - apply: {metadata: {name: m, finalizers: [example.com/b]}}
    manager: b
    object: {metadata: {name: m, finalizers: [example.com/a, example.com/b]}}
  - apply: {metadata: {name: m}}
    manager: a
    object: {metadata: {name: m, finalizers: [example.com/b]}}
    owns: {b: [".metadata.finalizers[=\"example.com/b\"]"]}
