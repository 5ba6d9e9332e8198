title: Ingress
panels:
  - {title: Requests a second, show: number, unit: reqps, queries: {"": 'sum(rate(haproxy_frontend_http_requests_total{cluster=~"$cluster",proxy!="metrics"}[$__rate_interval]))'}}
  - {title: Faults of servers, show: number, unit: reqps, queries: {"": 'sum(rate(haproxy_frontend_http_responses_total{cluster=~"$cluster",proxy!="metrics",code="5xx"}[$__rate_interval]))'}}
  - {title: Connections, show: number, queries: {"": 'sum(haproxy_frontend_current_sessions{cluster=~"$cluster",proxy!="metrics"})'}}
  - title: Answers by code
    unit: reqps
    queries: {"{{code}}": 'sum by (code) (rate(haproxy_frontend_http_responses_total{cluster=~"$cluster",proxy!="metrics"}[$__rate_interval]))'}
  - title: The busiest ways
    unit: reqps
    queries: {"{{proxy}}": 'topk(10, sum by (proxy) (rate(haproxy_backend_http_requests_total{cluster=~"$cluster"}[$__rate_interval])))'}
  - title: Until Pods answer
    unit: s
    queries: {"{{proxy}}": 'topk(10, max by (proxy) (haproxy_backend_response_time_average_seconds{cluster=~"$cluster"}))'}
  - title: Faults by way
    unit: reqps
    queries: {"{{proxy}}": 'topk(10, sum by (proxy) (rate(haproxy_backend_http_responses_total{cluster=~"$cluster",code="5xx"}[$__rate_interval])))'}
  - title: Ways without a Pod that serves
    queries: {"{{proxy}}": 'max by (proxy) (haproxy_backend_active_servers{cluster=~"$cluster"}) == 0 or vector(0)'}
  - title: Sent to clients
    unit: Bps
    queries: {"{{instance}}": 'sum by (instance) (rate(haproxy_frontend_bytes_out_total{cluster=~"$cluster",proxy!="metrics"}[$__rate_interval]))'}
