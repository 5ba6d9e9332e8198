# When migrating from client-side apply, kubectl can change the fields in its annotation without force.
resource: configmaps
live:
  metadata:
    name: m
    uid: u
    annotations: {kubectl.kubernetes.io/last-applied-configuration: '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m"},"data":{"k":"1"}}'}
    managedFields:
      - {manager: kubectl-client-side-apply, operation: Update, apiVersion: v1, fieldsType: FieldsV1,
         fieldsV1: {"f:data": {".": {}, "f:k": {}}}}
  data: {k: "1"}
steps:
  - apply: {metadata: {name: m}, data: {k: "2"}}
    manager: helm
    conflict: 'Apply failed with 1 conflict: conflict with "kubectl-client-side-apply" using v1: .data.k'
  - apply: {metadata: {name: m}, data: {k: "2"}}
    manager: kubectl
    owns: {kubectl: [".data.k"], kubectl-client-side-apply: [".data"]}
