# Only one member of a union is retained.
resource: pods
doc: {spec: {volumes: [{name: v, emptyDir: {}}]}}
patch: {spec: {volumes: [{name: v, $retainKeys: [name, configMap], configMap: {name: c}}]}}
expect: {spec: {volumes: [{name: v, configMap: {name: c}}]}}
