title: Ingress
panels:
  - {title: Requests per second, show: number, unit: reqps, queries: {"": 'sum(rate(haproxy_frontend_http_requests_total{cluster=~"$cluster",proxy!="metrics"}[$__rate_interval]))'}}
  - {title: Server errors (5xx), show: number, unit: reqps, queries: {"": 'sum(rate(haproxy_frontend_http_responses_total{cluster=~"$cluster",proxy!="metrics",code="5xx"}[$__rate_interval]))'}}
  - {title: Connections, show: number, queries: {"": 'sum(haproxy_frontend_current_sessions{cluster=~"$cluster",proxy!="metrics"})'}}
  - title: Responses by code
    unit: reqps
    queries: {"{{code}}": 'sum by (code) (rate(haproxy_frontend_http_responses_total{cluster=~"$cluster",proxy!="metrics"}[$__rate_interval]))'}
  - title: Busiest backends
    unit: reqps
    queries: {"{{proxy}}": 'topk(10, sum by (proxy) (rate(haproxy_backend_http_requests_total{cluster=~"$cluster"}[$__rate_interval])))'}
  - title: Backend response time
    unit: s
    queries: {"{{proxy}}": 'topk(10, max by (proxy) (haproxy_backend_response_time_average_seconds{cluster=~"$cluster"}))'}
  - title: Errors by backend
    unit: reqps
    queries: {"{{proxy}}": 'topk(10, sum by (proxy) (rate(haproxy_backend_http_responses_total{cluster=~"$cluster",code="5xx"}[$__rate_interval])))'}
  - title: Backends without ready Pods
    queries: {"{{proxy}}": 'max by (proxy) (haproxy_backend_active_servers{cluster=~"$cluster"}) == 0 or vector(0)'}
  - title: Sent to clients
    unit: Bps
    queries: {"{{instance}}": 'sum by (instance) (rate(haproxy_frontend_bytes_out_total{cluster=~"$cluster",proxy!="metrics"}[$__rate_interval]))'}
