title: API
panels:
  - {title: Availability (30 days), show: number, unit: percentunit, queries: {"": 'apiserver_request:availability30d{cluster=~"$cluster",verb="all"}'}}
  - {title: Requests per second, show: number, unit: reqps, queries: {"": 'sum(rate(apiserver_request_total{cluster=~"$cluster"}[$__rate_interval]))'}}
  - {title: Server errors (5xx), show: number, unit: reqps, queries: {"": 'sum(rate(apiserver_request_total{cluster=~"$cluster",code=~"5.."}[$__rate_interval])) or vector(0)'}}
  - title: Requests by verb
    unit: reqps
    queries: {"{{verb}}": 'sum by (verb) (rate(apiserver_request_total{cluster=~"$cluster"}[$__rate_interval]))'}
  - title: Requests by code
    unit: reqps
    queries: {"{{code}}": 'sum by (code) (rate(apiserver_request_total{cluster=~"$cluster"}[$__rate_interval]))'}
  - title: Request latency (p99)
    unit: s
    queries:
      "{{verb}}": 'histogram_quantile(0.99, sum by (verb, le) (rate(apiserver_request_sli_duration_seconds_bucket{cluster=~"$cluster"}[$__rate_interval])))'
  - title: Slowest resources (p99)
    unit: s
    queries: {"{{verb}} {{resource}}": 'topk(10, cluster_quantile:apiserver_request_sli_duration_seconds:histogram_quantile{cluster=~"$cluster"})'}
  - title: Requests in flight
    queries: {"{{instance}} {{priority_level}}": 'apiserver_flowcontrol_current_executing_seats{cluster=~"$cluster"}'}
  - title: Controller work queue depth
    queries: {"{{name}}": 'sum by (name) (workqueue_depth{cluster=~"$cluster",job="kube-controller-manager"}) > 0 or vector(0)'}
  - title: Memory
    unit: bytes
    queries: {"{{instance}}": 'process_resident_memory_bytes{cluster=~"$cluster",job="apiserver"}'}
  - title: CPU
    queries: {"{{instance}}": 'rate(process_cpu_seconds_total{cluster=~"$cluster",job="apiserver"}[$__rate_interval])'}
