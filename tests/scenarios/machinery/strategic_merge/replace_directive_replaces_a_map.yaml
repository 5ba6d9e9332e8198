# $patch: replace replaces the map with the patch.
resource: deployments.apps
doc: {spec: {replicas: 1, template: {metadata: {labels: {a: b}}, spec: {hostname: h}}}}
patch: {spec: {template: {$patch: replace, metadata: {labels: {c: d}}}}}
expect: {spec: {replicas: 1, template: {metadata: {labels: {c: d}}}}}
