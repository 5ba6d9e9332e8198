title: Nodes
variables: {node: 'label_values(kube_node_info{cluster=~"$cluster"}, node)'}
panels:
  - title: Ready
    queries: {"{{node}}": 'kube_node_status_condition{cluster=~"$cluster",node=~"$node",condition="Ready",status="true"}'}
  - title: Memory, disk or PID pressure
    queries: {"{{node}}: {{condition}}": 'kube_node_status_condition{cluster=~"$cluster",node=~"$node",condition=~".*Pressure",status="true"}'}
  - title: CPU in use
    unit: percentunit
    queries: {"{{instance}}": 'instance:node_cpu_utilisation:rate5m{cluster=~"$cluster",instance=~"$node"}'}
  - title: Memory in use
    unit: percentunit
    queries: {"{{instance}}": 'instance:node_memory_utilisation:ratio{cluster=~"$cluster",instance=~"$node"}'}
  - title: Free disk space
    unit: percentunit
    queries:
      "{{instance}} {{mountpoint}}": 'node_filesystem_avail_bytes{cluster=~"$cluster",instance=~"$node",fstype!=""} / node_filesystem_size_bytes{cluster=~"$cluster",instance=~"$node",fstype!=""}'
  - title: Disk I/O utilization
    unit: percentunit
    queries: {"{{instance}} {{device}}": 'instance_device:node_disk_io_time_seconds:rate5m{cluster=~"$cluster",instance=~"$node"}'}
  - title: Network received
    unit: Bps
    queries: {"{{instance}}": 'instance:node_network_receive_bytes_excluding_lo:rate5m{cluster=~"$cluster",instance=~"$node"}'}
  - title: Network sent
    unit: Bps
    queries: {"{{instance}}": 'instance:node_network_transmit_bytes_excluding_lo:rate5m{cluster=~"$cluster",instance=~"$node"}'}
  - title: Pods
    queries: {"{{instance}}": 'kubelet_running_pods{cluster=~"$cluster",instance=~"$node"}'}
  - title: Pod start latency (median)
    unit: s
    queries:
      "{{instance}}": 'histogram_quantile(0.5, sum by (instance, le) (rate(kubelet_pod_start_duration_seconds_bucket{cluster=~"$cluster",instance=~"$node"}[1h])))'
  - title: Memory of Hanse's services
    unit: bytes
    queries: {"{{instance}} {{job}}": 'process_resident_memory_bytes{cluster=~"$cluster",instance=~"$node",metrics_path!="/metrics/cadvisor"}'}
  - title: CPU of Hanse's services
    queries: {"{{instance}} {{job}}": 'rate(process_cpu_seconds_total{cluster=~"$cluster",instance=~"$node"}[$__rate_interval])'}
