{{- range .Values.claims }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ . }}}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 64Mi}}
  {{- with $.Values.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: registry.test/web:1}]
      volumes:
      {{- range .Values.claims }}
      - {name: {{ . }}, persistentVolumeClaim: {claimName: {{ . }}}}
      {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: db
  selector: {matchLabels: {app: db}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: registry.test/db:1}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ .Values.size }}}}
      {{- with .Values.storageClass }}
      storageClassName: {{ . }}
      {{- end }}
