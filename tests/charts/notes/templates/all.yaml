apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
  {{- with .Values.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
---
apiVersion: v1
kind: Secret
metadata: {name: notes}
stringData: {TOKEN: fixed}
---
apiVersion: v1
kind: Service
metadata: {name: notes}
spec: {selector: {app: notes}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  selector: {matchLabels: {app: notes}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: notes
        image: {{ .Values.image }}
        command: [sleep, "86400"]
        envFrom: [{secretRef: {name: notes}}]
        {{- with .Values.motto }}
        env: [{name: MOTTO, value: {{ quote . }}}]
        {{- end }}
        volumeMounts: [{name: files, mountPath: /files}]
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: digest}
spec:
  schedule: "@yearly"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: digest, image: {{ quote .Values.image }}, command: ["true"]}]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: migrate, image: {{ quote .Values.image }}, command: ["true"]}]
{{- if .Values.readsNodes }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ .Release.Name }}-nodes}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
{{- end }}
