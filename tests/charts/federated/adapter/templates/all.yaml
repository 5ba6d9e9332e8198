apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.metrics.charts.test}
spec:
  group: metrics.charts.test
  version: v1
  service: {namespace: {{ .Release.Namespace }}, name: {{ .Release.Name }}-server}
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
{{ include "workload" (dict "root" . "name" "server") }}
{{ include "test" . }}
