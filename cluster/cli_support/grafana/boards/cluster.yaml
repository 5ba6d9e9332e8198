title: Cluster
panels:
  - {title: Nodes not ready, show: number, queries: {"": 'sum(kube_node_status_condition{cluster=~"$cluster",condition="Ready",status!="true"})'}}
  - {title: Pods not running, show: number, queries: {"": 'sum(kube_pod_status_phase{cluster=~"$cluster",phase=~"Pending|Unknown|Failed"})'}}
  - {title: Alerts, show: number, queries: {"": 'count(ALERTS{cluster=~"$cluster",alertstate="firing"}) or vector(0)'}}
  - {title: Scrape targets down, show: number, queries: {"": 'count(up{cluster=~"$cluster"} == 0) or vector(0)'}}
  - {title: CPU in use, show: number, unit: percentunit, queries: {"": 'cluster:node_cpu:ratio_rate5m{cluster=~"$cluster"}'}}
  - {title: Memory in use, show: number, unit: percentunit, queries: {"": 'avg(instance:node_memory_utilisation:ratio{cluster=~"$cluster"})'}}
  - title: CPU by namespace
    queries: {"{{namespace}}": 'sum by (namespace) (node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m{cluster=~"$cluster"})'}
  - title: Memory by namespace
    unit: bytes
    queries: {"{{namespace}}": 'sum by (namespace) (node_namespace_pod_container:container_memory_working_set_bytes{cluster=~"$cluster"})'}
  - title: CPU requested and allocatable
    queries:
      requested: 'sum(namespace_cpu:kube_pod_container_resource_requests:sum{cluster=~"$cluster"})'
      allocatable: 'sum(kube_node_status_allocatable{cluster=~"$cluster",resource="cpu"})'
  - title: Memory requested and allocatable
    unit: bytes
    queries:
      requested: 'sum(namespace_memory:kube_pod_container_resource_requests:sum{cluster=~"$cluster"})'
      allocatable: 'sum(kube_node_status_allocatable{cluster=~"$cluster",resource="memory"})'
  - title: "etcd: members with a leader"
    queries: {with a leader: 'sum(etcd_server_has_leader{cluster=~"$cluster"})', members: 'count(up{cluster=~"$cluster",job="etcd"})'}
  - title: "etcd: WAL fsync latency (p99)"
    unit: s
    queries:
      "{{instance}}": 'histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{cluster=~"$cluster"}[$__rate_interval])))'
  - title: "etcd: database size"
    unit: bytes
    queries: {"{{instance}}": 'etcd_mvcc_db_total_size_in_bytes{cluster=~"$cluster"}', limit: 'max(etcd_server_quota_backend_bytes{cluster=~"$cluster"})'}
  - title: Days until certificate expiry
    queries: {"{{certificate}}": 'min by (certificate) (hanse_certificate_expiration_timestamp_seconds{cluster=~"$cluster"} - time()) / 86400'}
