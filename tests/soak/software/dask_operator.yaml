apiVersion: v1
kind: ServiceAccount
metadata: {name: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
rules:
- {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
- {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
- {apiGroups: [kubernetes.dask.org], resources: ["*"], verbs: [get, list, watch, patch, create, delete]}
- {apiGroups: [""], resources: [events, pods, pods/status, services, services/status], verbs: ["*"]}
- {apiGroups: [apps], resources: [deployments, deployments/status], verbs: ["*"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "${NAMESPACE}"}
subjects: [{kind: ServiceAccount, name: operator, namespace: "${NAMESPACE}"}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator}
spec:
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec:
      serviceAccountName: operator
      securityContext: {runAsNonRoot: true, runAsUser: 1000}
      containers:
      - name: operator
        image: ${IMAGE}
        command: [python3, -m, kopf, run, -m, dask_kubernetes.operator.controller]
        args: [--all-namespaces, "--liveness=http://0.0.0.0:8080/healthz"]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 3, timeoutSeconds: 10}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
        volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
