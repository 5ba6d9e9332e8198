{{ include "workload" (dict "root" . "name" "frontend" "replicas" 3) }}
{{ include "workload" (dict "root" . "name" "database" "kind" "StatefulSet") }}
{{ include "job" (dict "root" . "name" "migrate" "hook" "post-install,post-upgrade") }}
{{ include "test" . }}
