apiVersion: v1
kind: PersistentVolumeClaim
{{ include "metadata" (dict "root" . "name" "data") }}
spec: {accessModes: [ReadWriteOnce], storageClassName: manual, resources: {requests: {storage: 1Gi}}}
{{ include "workload" (dict "root" . "name" "server" "claim" "data") }}
{{ include "workload" (dict "root" . "name" "alerts" "kind" "StatefulSet") }}
{{ include "workload" (dict "root" . "name" "state") }}
{{ include "workload" (dict "root" . "name" "exporter" "kind" "DaemonSet") }}
{{ include "test" . }}
