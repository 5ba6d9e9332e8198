# A null for a missing field has no effect.
resource: pods
doc: {metadata: {labels: {a: b}}, spec: {hostname: h}}
patch: {metadata: {labels: {a: null, c: d}, annotations: {x: null, y: z}}, spec: {hostname: null, securityContext: {runAsUser: null}}}
expect: {metadata: {labels: {c: d}, annotations: {y: z}}, spec: {securityContext: {}}}
