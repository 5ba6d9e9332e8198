{{ include "account" (dict "root" . "name" "admission" "group" "" "resource" "secrets" "hook" "pre-install,pre-upgrade") }}
{{ include "job" (dict "root" . "name" "create" "account" "admission" "hook" "pre-install,pre-upgrade") }}
{{ include "workload" (dict "root" . "name" "controller") }}
{{ include "webhook" (dict "root" . "name" "controller" "group" "networking.k8s.io" "resource" "ingresses") }}
{{ include "job" (dict "root" . "name" "patch" "account" "admission" "hook" "post-install,post-upgrade") }}
{{ include "test" . }}
