apiVersion: v1
kind: ServiceAccount
metadata: {name: client}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: client}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: client}]
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  restartPolicy: Never
  serviceAccountName: client
  securityContext: {runAsUser: 1000}
  containers:
  - name: client
    image: ${IMAGE}
    command: ${COMMAND}
    volumeMounts: [{name: program, mountPath: /program}]
  volumes: [{name: program, configMap: {name: program}}]
