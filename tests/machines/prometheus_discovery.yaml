apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
rules:
- {apiGroups: [""], resources: [nodes, pods, services], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [""], resources: [nodes/metrics, nodes/proxy], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "${NAMESPACE}"}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: "${NAMESPACE}"}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  page: |
    example_value 1
  prometheus.yml: |
    global: {scrape_interval: 3s}
    scrape_configs:
    - job_name: pods
      metrics_path: /page
      fallback_scrape_protocol: PrometheusText0.0.4
      kubernetes_sd_configs:
      - role: pod
        namespaces: {own_namespace: true}
        selectors: [{role: pod, label: app=exporter, field: status.phase=Running}]
        attach_metadata: {node: true}
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_node_label_kubernetes_io_hostname], target_label: node}
    - job_name: endpoints
      metrics_path: /page
      fallback_scrape_protocol: PrometheusText0.0.4
      kubernetes_sd_configs: [{role: endpointslice, namespaces: {own_namespace: true}}]
      relabel_configs:
      - source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpointslice_endpoint_conditions_ready]
        regex: exporter;true
        action: keep
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
    - job_name: apiservers
      scheme: https
      tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      kubernetes_sd_configs: [{role: endpointslice, namespaces: {names: [default]}}]
      relabel_configs:
      - source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpointslice_port_name]
        regex: kubernetes;https
        action: keep
    - job_name: kubelets
      scheme: https
      tls_config: *tls
      authorization: *token
      kubernetes_sd_configs: [{role: node}]
    - job_name: cadvisor
      scheme: https
      tls_config: *tls
      authorization: *token
      kubernetes_sd_configs: [{role: node}]
      relabel_configs:
      - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
      - source_labels: [__meta_kubernetes_node_name]
        target_label: __metrics_path__
        replacement: /api/v1/nodes/$1/proxy/metrics/cadvisor
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus}
spec:
  serviceAccountName: prometheus
  securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
  containers:
  # The program comes from the release on the node, so the test needs no image of its own.
  - name: prometheus
    image: hanse.local/web:1
    command:
    - /opt/hanse/current/bin/prometheus
    - --config.file=/etc/prometheus/prometheus.yml
    - --storage.tsdb.path=/data
    - --scrape.discovery-reload-interval=1s
    readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 1}
    volumeMounts:
    - {name: release, mountPath: /opt/hanse, readOnly: true}
    - {name: configuration, mountPath: /etc/prometheus}
    - {name: data, mountPath: /data}
  volumes:
  - {name: release, hostPath: {path: /opt/hanse, type: Directory}}
  - {name: configuration, configMap: {name: prometheus}}
  - {name: data, emptyDir: {}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: exporter}
spec:
  replicas: 2
  selector: {matchLabels: {app: exporter}}
  template:
    metadata: {labels: {app: exporter}}
    spec:
      containers:
      - name: exporter
        image: hanse.local/web:1
        ports: [{name: metrics, containerPort: 80}]
        volumeMounts: [{name: page, mountPath: /www}]
      volumes: [{name: page, configMap: {name: prometheus}}]
---
apiVersion: v1
kind: Service
metadata: {name: exporter}
spec:
  selector: {app: exporter}
  ports: [{name: metrics, port: 80, targetPort: metrics}]
