# Helm values for kube-prometheus-stack on Hanse. See ../operate/monitoring.md.
# These components are not Pods, so scrape jobs replace their ServiceMonitors. Their alerts and dashboards stay enabled.
kubeScheduler: {service: {enabled: false}, serviceMonitor: {enabled: false}}
kubeControllerManager: {service: {enabled: false}, serviceMonitor: {enabled: false}}
kubeEtcd: {service: {enabled: false}, serviceMonitor: {enabled: false}}
kubeProxy: {service: {enabled: false}, serviceMonitor: {enabled: false}}
coreDns: {service: {enabled: false}, serviceMonitor: {enabled: false}}

prometheus:
  additionalRulesForClusterRole:
    - nonResourceURLs: [/metrics/kube-scheduler, /metrics/kube-controller-manager, /metrics/etcd]
      verbs: [get]
  prometheusSpec:
    additionalScrapeConfigs:
      # Through the API server of each master.
      - &masters
        job_name: kube-scheduler
        metrics_path: /metrics/kube-scheduler
        scheme: https
        authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
        tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
        kubernetes_sd_configs:
          - role: endpoints
            namespaces: {names: [default]}
            selectors: [{role: endpoints, field: metadata.name=kubernetes}]
      - <<: *masters
        job_name: kube-controller-manager
        metrics_path: /metrics/kube-controller-manager
      - <<: *masters
        job_name: kube-etcd
        metrics_path: /metrics/etcd
      # Through the kubelet of each node.
      - &nodes
        job_name: kube-proxy
        metrics_path: /metrics/kube-proxy
        scheme: https
        authorization: *token
        tls_config: *tls
        kubernetes_sd_configs: [{role: node}]
      - <<: *nodes
        job_name: coredns
        metrics_path: /metrics/cluster-dns
