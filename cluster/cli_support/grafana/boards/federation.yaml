title: Federation
# Each member evaluates a query separately, so every query groups by cluster.
panels:
  - title: Ready nodes
    queries: {"{{cluster}}": 'sum by (cluster) (kube_node_status_condition{cluster=~"$cluster",condition="Ready",status="true"})'}
  - title: Pods not running
    queries: {"{{cluster}}": 'sum by (cluster) (kube_pod_status_phase{cluster=~"$cluster",phase=~"Pending|Unknown|Failed"})'}
  - title: CPU in use
    unit: percentunit
    queries: {"{{cluster}}": 'cluster:node_cpu:ratio_rate5m{cluster=~"$cluster"}'}
  - title: Memory in use
    unit: percentunit
    queries: {"{{cluster}}": 'avg by (cluster) (instance:node_memory_utilisation:ratio{cluster=~"$cluster"})'}
  - title: Unrequested CPU
    queries:
      "{{cluster}}": 'sum by (cluster) (kube_node_status_allocatable{cluster=~"$cluster",resource="cpu"}) - sum by (cluster) (namespace_cpu:kube_pod_container_resource_requests:sum{cluster=~"$cluster"})'
  - title: Pods
    queries: {"{{cluster}}": 'sum by (cluster) (kube_pod_status_phase{cluster=~"$cluster",phase="Running"})'}
  - title: API requests
    unit: reqps
    queries: {"{{cluster}}": 'sum by (cluster) (rate(apiserver_request_total{cluster=~"$cluster"}[$__rate_interval]))'}
  - title: Alerts
    queries: {"{{cluster}}": 'count by (cluster) (ALERTS{cluster=~"$cluster",alertstate="firing"}) or 0 * sum by (cluster) (up{cluster=~"$cluster"})'}
