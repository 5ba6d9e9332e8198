{{ include "account" (dict "root" . "name" "operator" "group" "charts.test" "resource" "databases") }}
{{ include "workload" (dict "root" . "name" "operator" "account" "operator") }}
{{ include "workload" (dict "root" . "name" "webhook") }}
{{ include "webhook" (dict "root" . "name" "webhook" "group" "charts.test" "resource" "databases") }}
{{ include "test" . }}
