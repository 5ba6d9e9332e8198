apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: manual
  resources: {requests: {storage: 64Mi}}
  {{- with (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "files") }}
  volumeName: {{ .spec.volumeName }}
  {{- end }}
---
# The program fills it.
apiVersion: v1
kind: Secret
metadata: {name: keys}
---
# The program fills these keys, which the type requires.
apiVersion: v1
kind: Secret
metadata: {name: certificate}
type: kubernetes.io/tls
data: {tls.crt: "", tls.key: ""}
---
# The program overwrites the position.
apiVersion: v1
kind: ConfigMap
metadata: {name: state}
data: {position: "0", revision: {{ quote .Release.Revision }}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}, namespace: kube-public}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: program}
rules: [{apiGroups: [""], resources: [configmaps, secrets], verbs: [get, create, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: program}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: program}
subjects: [{kind: ServiceAccount, name: default, namespace: {{ .Release.Namespace }}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: program}
spec:
  selector: {matchLabels: {app: program}}
  template:
    metadata: {labels: {app: program}}
    spec:
      containers: [{name: program, image: "registry.test/program:1"}]
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
{{- if .Release.IsUpgrade }}
---
apiVersion: taken.test/v1
kind: Reminder
metadata: {name: new}
{{- end }}
