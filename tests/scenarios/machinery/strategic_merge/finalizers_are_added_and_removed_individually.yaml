# A list of strings merges as a set and has its own delete directive.
resource: pods
doc: {metadata: {finalizers: [a, b]}}
patch: {metadata: {finalizers: [c, b], $deleteFromPrimitiveList/finalizers: [a]}}
expect: {metadata: {finalizers: [c, b]}}
