# Written by `provision`; changes are overwritten. The recording rules that the dashboards of kubernetes-mixin query.
groups:
  - name: requests to the API
    rules:
      - record: code_resource:apiserver_request_total:rate5m
        labels: {verb: read}
        expr: sum by (cluster, code, resource) (rate(apiserver_request_total{job="apiserver",verb=~"GET|LIST"}[5m]))
      - record: code_resource:apiserver_request_total:rate5m
        labels: {verb: write}
        expr: >-
          sum by (cluster, code, resource)
          (rate(apiserver_request_total{job="apiserver",verb=~"POST|PUT|PATCH|DELETE"}[5m]))
      - record: cluster_quantile:apiserver_request_sli_duration_seconds:histogram_quantile
        labels: {verb: read, quantile: "0.99"}
        expr: >-
          histogram_quantile(0.99, sum by (cluster, le, resource)
          (rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",verb=~"GET|LIST"}[5m]))) > 0
      - record: cluster_quantile:apiserver_request_sli_duration_seconds:histogram_quantile
        labels: {verb: write, quantile: "0.99"}
        expr: >-
          histogram_quantile(0.99, sum by (cluster, le, resource)
          (rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",verb=~"POST|PUT|PATCH|DELETE"}[5m]))) > 0
      # Requests per second: all, and those that were served in time and without a server error.
      - record: cluster_verb:apiserver_requests:rate5m
        labels: {verb: read}
        expr: >-
          sum by (cluster) (rate(apiserver_request_sli_duration_seconds_count{job="apiserver",verb=~"GET|LIST"}[5m]))
      - record: cluster_verb:apiserver_requests:rate5m
        labels: {verb: write}
        expr: >-
          sum by (cluster)
          (rate(apiserver_request_sli_duration_seconds_count{job="apiserver",verb=~"POST|PUT|PATCH|DELETE"}[5m]))
      - record: cluster_verb:apiserver_requests_good:rate5m
        labels: {verb: read}
        expr: |
          sum by (cluster) (
            rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",verb=~"GET|LIST",scope=~"|resource",le=~"1(\\.0)?"}[5m])
            or rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",verb=~"GET|LIST",scope="namespace",le=~"5(\\.0)?"}[5m])
            or rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",verb=~"GET|LIST",scope="cluster",le=~"30(\\.0)?"}[5m])
            or -rate(apiserver_request_total{job="apiserver",verb=~"GET|LIST",code=~"5.."}[5m])
          )
      - record: cluster_verb:apiserver_requests_good:rate5m
        labels: {verb: write}
        expr: |
          sum by (cluster) (
            rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",verb=~"POST|PUT|PATCH|DELETE",le=~"1(\\.0)?"}[5m])
            or -rate(apiserver_request_total{job="apiserver",verb=~"POST|PUT|PATCH|DELETE",code=~"5.."}[5m])
          )
  - name: availability of the API
    interval: 1m
    rules:
      - record: apiserver_request:availability30d
        expr: >-
          sum_over_time(cluster_verb:apiserver_requests_good:rate5m[30d])
          / sum_over_time(cluster_verb:apiserver_requests:rate5m[30d])
      - record: apiserver_request:availability30d
        labels: {verb: all}
        expr: >-
          sum by (cluster) (sum_over_time(cluster_verb:apiserver_requests_good:rate5m[30d]))
          / sum by (cluster) (sum_over_time(cluster_verb:apiserver_requests:rate5m[30d]))
  - name: hosts
    rules:
      - record: instance:node_num_cpu:sum
        expr: count without (cpu, mode) (node_cpu_seconds_total{job="node-exporter",mode="idle"})
      - record: instance:node_cpu_utilisation:rate5m
        expr: >-
          1 - avg without (cpu)
          (sum without (mode) (rate(node_cpu_seconds_total{job="node-exporter",mode=~"idle|iowait|steal"}[5m])))
      - record: cluster:node_cpu:ratio_rate5m
        expr: avg by (cluster) (instance:node_cpu_utilisation:rate5m)
      - record: instance:node_load1_per_cpu:ratio
        expr: node_load1{job="node-exporter"} / instance:node_num_cpu:sum
      - record: ":node_memory_MemAvailable_bytes:sum"
        expr: sum by (cluster) (node_memory_MemAvailable_bytes{job="node-exporter"})
      - record: instance:node_memory_utilisation:ratio
        expr: >-
          1 - node_memory_MemAvailable_bytes{job="node-exporter"} / node_memory_MemTotal_bytes{job="node-exporter"}
      - record: instance:node_vmstat_pgmajfault:rate5m
        expr: rate(node_vmstat_pgmajfault{job="node-exporter"}[5m])
      - record: instance_device:node_disk_io_time_seconds:rate5m
        expr: rate(node_disk_io_time_seconds_total{job="node-exporter",device!~"loop.*|ram.*|sr.*"}[5m])
      - record: instance_device:node_disk_io_time_weighted_seconds:rate5m
        expr: rate(node_disk_io_time_weighted_seconds_total{job="node-exporter",device!~"loop.*|ram.*|sr.*"}[5m])
      # The dashboards use both names. The loopback and Pod interfaces are already excluded.
      - record: instance:node_network_receive_bytes_excluding_lo:rate5m
        expr: sum without (device) (rate(node_network_receive_bytes_total{job="node-exporter",device!="lo"}[5m]))
      - record: instance:node_network_transmit_bytes_excluding_lo:rate5m
        expr: sum without (device) (rate(node_network_transmit_bytes_total{job="node-exporter",device!="lo"}[5m]))
      - record: instance:node_network_receive_drop_excluding_lo:rate5m
        expr: sum without (device) (rate(node_network_receive_drop_total{job="node-exporter",device!="lo"}[5m]))
      - record: instance:node_network_transmit_drop_excluding_lo:rate5m
        expr: sum without (device) (rate(node_network_transmit_drop_total{job="node-exporter",device!="lo"}[5m]))
      - record: instance:node_network_receive_bytes_physical:rate5m
        expr: instance:node_network_receive_bytes_excluding_lo:rate5m
      - record: instance:node_network_transmit_bytes_physical:rate5m
        expr: instance:node_network_transmit_bytes_excluding_lo:rate5m
      - record: instance:node_network_receive_drop_physical:rate5m
        expr: instance:node_network_receive_drop_excluding_lo:rate5m
      - record: instance:node_network_transmit_drop_physical:rate5m
        expr: instance:node_network_transmit_drop_excluding_lo:rate5m
  - name: containers
    rules:
      # The node of each Pod. A Pod that is recreated on another node briefly appears twice.
      - record: "node_namespace_pod:kube_pod_info:"
        expr: topk by (cluster, namespace, pod) (1, max by (cluster, node, namespace, pod) (kube_pod_info{node!=""}))
      - record: node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m
        expr: |
          sum by (cluster, namespace, pod, container) (
            rate(container_cpu_usage_seconds_total{job="kubelet",metrics_path="/metrics/cadvisor",image!=""}[5m])
          ) * on (cluster, namespace, pod) group_left (node) node_namespace_pod:kube_pod_info:
      - record: node_namespace_pod_container:container_memory_working_set_bytes
        expr: |
          container_memory_working_set_bytes{job="kubelet",metrics_path="/metrics/cadvisor",image!=""}
          * on (cluster, namespace, pod) group_left (node) node_namespace_pod:kube_pod_info:
      - record: node_namespace_pod_container:container_memory_rss
        expr: |
          container_memory_rss{job="kubelet",metrics_path="/metrics/cadvisor",image!=""}
          * on (cluster, namespace, pod) group_left (node) node_namespace_pod:kube_pod_info:
      - record: node_namespace_pod_container:container_memory_cache
        expr: |
          container_memory_cache{job="kubelet",metrics_path="/metrics/cadvisor",image!=""}
          * on (cluster, namespace, pod) group_left (node) node_namespace_pod:kube_pod_info:
      - record: node_namespace_pod_container:container_memory_swap
        expr: |
          container_memory_swap{job="kubelet",metrics_path="/metrics/cadvisor",image!=""}
          * on (cluster, namespace, pod) group_left (node) node_namespace_pod:kube_pod_info:
  - name: requests and limits of Pods
    rules:
      # Pods whose requests are reserved.
      - record: namespace_pod:kube_pod_status_phase:active
        expr: max by (cluster, namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running"} == 1)
      - record: cluster:namespace:pod_cpu:active:kube_pod_container_resource_requests
        expr: |
          kube_pod_container_resource_requests{job="kube-state-metrics",resource="cpu"}
          * on (cluster, namespace, pod) group_left () namespace_pod:kube_pod_status_phase:active
      - record: cluster:namespace:pod_cpu:active:kube_pod_container_resource_limits
        expr: |
          kube_pod_container_resource_limits{job="kube-state-metrics",resource="cpu"}
          * on (cluster, namespace, pod) group_left () namespace_pod:kube_pod_status_phase:active
      - record: cluster:namespace:pod_memory:active:kube_pod_container_resource_requests
        expr: |
          kube_pod_container_resource_requests{job="kube-state-metrics",resource="memory"}
          * on (cluster, namespace, pod) group_left () namespace_pod:kube_pod_status_phase:active
      - record: cluster:namespace:pod_memory:active:kube_pod_container_resource_limits
        expr: |
          kube_pod_container_resource_limits{job="kube-state-metrics",resource="memory"}
          * on (cluster, namespace, pod) group_left () namespace_pod:kube_pod_status_phase:active
      - record: namespace_cpu:kube_pod_container_resource_requests:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_cpu:active:kube_pod_container_resource_requests)
      - record: namespace_cpu:kube_pod_container_resource_limits:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_cpu:active:kube_pod_container_resource_limits)
      - record: namespace_memory:kube_pod_container_resource_requests:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_memory:active:kube_pod_container_resource_requests)
      - record: namespace_memory:kube_pod_container_resource_limits:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_memory:active:kube_pod_container_resource_limits)
  - name: workloads of Pods
    rules:
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: deployment}
        expr: |
          max by (cluster, namespace, workload, pod) (label_replace(
            label_replace(kube_pod_owner{owner_kind="ReplicaSet"}, "replicaset", "$1", "owner_name", "(.+)")
            * on (cluster, namespace, replicaset) group_left (owner_name)
            max by (cluster, namespace, replicaset, owner_name) (kube_replicaset_owner{owner_kind="Deployment"}),
            "workload", "$1", "owner_name", "(.+)"
          ))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: replicaset}
        expr: |
          max by (cluster, namespace, workload, pod) (
            label_replace(kube_pod_owner{owner_kind="ReplicaSet"}, "workload", "$1", "owner_name", "(.+)")
            * on (cluster, namespace, workload) group_left ()
            label_replace(kube_replicaset_owner{owner_kind=""}, "workload", "$1", "replicaset", "(.+)")
          )
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: daemonset}
        expr: >-
          max by (cluster, namespace, workload, pod)
          (label_replace(kube_pod_owner{owner_kind="DaemonSet"}, "workload", "$1", "owner_name", "(.+)"))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: statefulset}
        expr: >-
          max by (cluster, namespace, workload, pod)
          (label_replace(kube_pod_owner{owner_kind="StatefulSet"}, "workload", "$1", "owner_name", "(.+)"))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: job}
        expr: >-
          max by (cluster, namespace, workload, pod)
          (label_replace(kube_pod_owner{owner_kind="Job"}, "workload", "$1", "owner_name", "(.+)"))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: barepod}
        expr: >-
          max by (cluster, namespace, workload, pod)
          (label_replace(kube_pod_owner{owner_kind=""}, "workload", "$1", "pod", "(.+)"))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: staticpod}
        expr: >-
          max by (cluster, namespace, workload, pod)
          (label_replace(kube_pod_owner{owner_kind="Node"}, "workload", "$1", "pod", "(.+)"))
      # Pods of all other kinds of owner.
      - record: namespace_workload_pod:kube_pod_owner:relabel
        expr: |
          max by (cluster, namespace, workload, workload_type, pod) (label_replace(label_replace(
            kube_pod_owner{owner_kind!~"|ReplicaSet|DaemonSet|StatefulSet|Job|Node"},
            "workload", "$1", "owner_name", "(.+)"), "workload_type", "$1", "owner_kind", "(.+)"))
