{{/* Each template takes a dict with the root context (root) and a name within the release (name). */}}

{{- define "metadata" -}}
metadata:
  name: {{ .root.Release.Name }}-{{ .name }}
  labels: {app.kubernetes.io/instance: {{ .root.Release.Name }}}
  {{- with .hook }}
  annotations: {helm.sh/hook: {{ . | quote }}, helm.sh/hook-delete-policy: before-hook-creation}
  {{- end }}
{{- end }}

{{- define "pod" -}}
containers: [{name: main, image: "registry.test/{{ .name }}:{{ .root.Values.tag }}"}]
{{- with .account }}
serviceAccountName: {{ $.root.Release.Name }}-{{ . }}
{{- end }}
{{- with .claim }}
volumes: [{name: data, persistentVolumeClaim: {claimName: {{ $.root.Release.Name }}-{{ . }}}}]
{{- end }}
{{- end }}

{{- define "workload" }}
---
apiVersion: apps/v1
kind: {{ .kind | default "Deployment" }}
{{ include "metadata" . }}
spec:
  {{- with .replicas }}
  replicas: {{ . }}
  {{- end }}
  selector: {matchLabels: {component: {{ .name }}}}
  template:
    metadata: {labels: {component: {{ .name }}}}
    spec: {{- include "pod" . | nindent 6 }}
---
apiVersion: v1
kind: Service
{{ include "metadata" . }}
spec: {selector: {component: {{ .name }}}, ports: [{port: 443}]}
{{- end }}

{{- define "job" }}
---
apiVersion: batch/v1
kind: Job
{{ include "metadata" . }}
spec:
  template:
    spec: {{- include "pod" . | nindent 6 }}
      restartPolicy: Never
{{- end }}

{{- define "account" }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "metadata" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "metadata" . }}
rules: [{apiGroups: [{{ .group | quote }}], resources: [{{ .resource }}], verbs: [get, watch, create, update]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "metadata" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .root.Release.Name }}-{{ .name }}}
subjects: [{kind: ServiceAccount, name: {{ .root.Release.Name }}-{{ .name }}}]
{{- end }}

{{- define "webhook" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
{{ include "metadata" . }}
webhooks:
- name: {{ .name }}.charts.test
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {service: {namespace: {{ .root.Release.Namespace }}, name: {{ .root.Release.Name }}-{{ .name }}}}
  rules: [{apiGroups: [{{ .group }}], apiVersions: [v1], operations: [CREATE], resources: [{{ .resource }}]}]
{{- end }}

{{- define "test" }}
---
apiVersion: v1
kind: Pod
{{ include "metadata" (dict "root" . "name" "test" "hook" "test") }}
spec: {{- include "pod" (dict "root" . "name" "test") | nindent 2 }}
  restartPolicy: Never
{{- end }}
