# A Service's spec and the endpoints of its port `http`, as seen from node n1 in zone z1, with Pod CIDR 10.244.0.0/16.
# `rules`: map -> key -> value that must be present; `absent`: maps that must be empty.
- name: a cluster IP with two backends picks one at random
  spec: {clusterIP: 10.96.0.20}
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}, {addresses: [10.244.1.2], nodeName: n2}]
  rules:
    service-ips: {"10.96.0.20 . tcp . 80": goto cluster-ip-tcp-2}
    endpoints-ip-tcp: {"10.96.0.20 . 80 . 0": 10.244.0.2 . 8080, "10.96.0.20 . 80 . 1": 10.244.1.2 . 8080}
    cluster-ips: {10.96.0.20: ""}
  absent: [unserved-ips, service-nodeports]
- name: UDP has its own chains and numbers
  spec: {clusterIP: 10.96.0.20, protocol: UDP}
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}]
  rules:
    service-ips: {"10.96.0.20 . udp . 80": goto cluster-ip-udp-1}
    endpoints-ip-udp: {"10.96.0.20 . 80 . 0": 10.244.0.2 . 8080}
  absent: [endpoints-ip-tcp]
- name: connections are rejected without backends
  spec: {clusterIP: 10.96.0.20}
  endpoints: []
  rules: {unserved-ips: {"10.96.0.20 . tcp . 80": goto refuse}}
  absent: [service-ips]
- name: an internal Local policy drops traffic without a local backend
  spec: {clusterIP: 10.96.0.20, internalTrafficPolicy: Local}
  endpoints: [{addresses: [10.244.1.2], nodeName: n2}]
  rules: {unserved-ips: {"10.96.0.20 . tcp . 80": goto discard}}
  absent: [service-ips]
- name: an external Local policy sends external traffic to local backends and Pod traffic to all
  spec: {clusterIP: 10.96.0.20, type: NodePort, externalTrafficPolicy: Local, nodePort: 30080}
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}, {addresses: [10.244.1.2], nodeName: n2}]
  rules:
    service-nodeports: {tcp . 30080: goto nodeport-tcp-local-1-of-2}
    endpoints-nodeport-tcp:
      {30080 . 0: 10.244.0.2 . 8080, 30080 . 65536: 10.244.0.2 . 8080, 30080 . 65537: 10.244.1.2 . 8080}
  absent: [unserved-nodeports]
- name: an external Local policy without a local backend drops external traffic and still serves Pods
  spec: {clusterIP: 10.96.0.20, type: NodePort, externalTrafficPolicy: Local, nodePort: 30080}
  endpoints: [{addresses: [10.244.1.2], nodeName: n2}]
  rules:
    service-nodeports: {tcp . 30080: goto nodeport-tcp-local-0-of-1}
    unserved-nodeports: {tcp . 30080: goto discard}
- name: terminating backends that are serving are used when none is ready
  spec: {clusterIP: 10.96.0.20}
  endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: false, serving: true, terminating: true}}
    - {addresses: [10.244.0.3], conditions: {ready: false, serving: false, terminating: true}}
  rules: {endpoints-ip-tcp: {"10.96.0.20 . 80 . 0": 10.244.0.2 . 8080}}
- name: terminating backends are not used while one is ready
  spec: {clusterIP: 10.96.0.20}
  endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: false, serving: true, terminating: true}}
    - {addresses: [10.244.0.9]}
  rules: {endpoints-ip-tcp: {"10.96.0.20 . 80 . 0": 10.244.0.9 . 8080}}
- name: hints keep traffic in the zone
  spec: {clusterIP: 10.96.0.20}
  endpoints:
    - {addresses: [10.244.0.2], hints: {forZones: [{name: z1}]}}
    - {addresses: [10.244.1.2], hints: {forZones: [{name: z2}]}}
  rules: {service-ips: {"10.96.0.20 . tcp . 80": goto cluster-ip-tcp-1}}
- name: an external IP is masqueraded and its source ranges apply
  spec:
    clusterIP: 10.96.0.20
    type: LoadBalancer
    loadBalancerSourceRanges: [10.0.0.0/8]
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}]
  rules:
    service-ips: {"192.0.2.7 . tcp . 80": goto external-tcp-1}
    firewalled: {"192.0.2.7 . tcp . 80": ""}
    admitted-tcp: {"192.0.2.7 . 80 . 10.0.0.0/8": ""}
- name: IPv6-only source ranges block all IPv4 clients
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer, loadBalancerSourceRanges: ["2001:db8::/32"]}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {firewalled: {"192.0.2.7 . tcp . 80": ""}}
  absent: [admitted-tcp]
- name: nested source ranges are merged, because nftables rejects overlaps
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer, loadBalancerSourceRanges: [10.1.0.0/16, 10.0.0.0/8, 10.0.0.0/8]}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  whole: {admitted-tcp: {"192.0.2.7 . 80 . 10.0.0.0/8": ""}}
- name: source ranges can be set by an annotation
  annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: "192.0.2.0/25, 192.0.2.128/25"}
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {admitted-tcp: {"192.0.2.7 . 80 . 192.0.2.0/24": ""}}
- name: a source range that covers all addresses is not a restriction
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer, loadBalancerSourceRanges: [0.0.0.0/0, "2001:db8::/32"]}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {service-ips: {"192.0.2.7 . tcp . 80": goto external-tcp-1}}
  absent: [firewalled, admitted-tcp]
- name: a Service of another proxy is ignored
  labels: {service.kubernetes.io/service-proxy-name: cluster-dns}
  spec: {clusterIP: 10.96.0.10}
  endpoints: [{addresses: [10.244.0.2]}]
  ignored: true
- name: a headless Service is ignored
  spec: {clusterIP: None}
  endpoints: [{addresses: [10.244.0.2]}]
  ignored: true
- name: a slice that is labeled headless is used only by DNS
  spec: {clusterIP: 10.96.0.20}
  slice_labels: {service.kubernetes.io/headless: ""}
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {unserved-ips: {"10.96.0.20 . tcp . 80": goto refuse}}
  absent: [service-ips]
- name: the headless label has no effect on a Service with a cluster IP
  labels: {service.kubernetes.io/headless: ""}
  spec: {clusterIP: 10.96.0.20}
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {service-ips: {"10.96.0.20 . tcp . 80": goto cluster-ip-tcp-1}}
