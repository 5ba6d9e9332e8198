# A Service's spec and the endpoints of its one port `http`; seen from node n1 in zone z1, pods 10.244.0.0/16.
# `rules`: map -> key -> value that have to be there; `absent`: maps that have to be empty.
- name: a cluster IP with two backends draws one of them
  spec: {clusterIP: 10.96.0.20}
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}, {addresses: [10.244.1.2], nodeName: n2}]
  rules:
    service-ips: {"10.96.0.20 . tcp . 80": goto cluster-ip-tcp-2}
    endpoints-ip-tcp: {"10.96.0.20 . 80 . 0": 10.244.0.2 . 8080, "10.96.0.20 . 80 . 1": 10.244.1.2 . 8080}
    cluster-ips: {10.96.0.20: ""}
  absent: [unserved-ips, service-nodeports]
- name: datagrams have chains and numbers of their own
  spec: {clusterIP: 10.96.0.20, protocol: UDP}
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}]
  rules:
    service-ips: {"10.96.0.20 . udp . 80": goto cluster-ip-udp-1}
    endpoints-ip-udp: {"10.96.0.20 . 80 . 0": 10.244.0.2 . 8080}
  absent: [endpoints-ip-tcp]
- name: without backends clients are refused
  spec: {clusterIP: 10.96.0.20}
  endpoints: []
  rules: {unserved-ips: {"10.96.0.20 . tcp . 80": goto refuse}}
  absent: [service-ips]
- name: an internal Local policy drops where no backend is here
  spec: {clusterIP: 10.96.0.20, internalTrafficPolicy: Local}
  endpoints: [{addresses: [10.244.1.2], nodeName: n2}]
  rules: {unserved-ips: {"10.96.0.20 . tcp . 80": goto discard}}
  absent: [service-ips]
- name: an external Local policy binds outsiders to this node's backends and lets pods use all
  spec: {clusterIP: 10.96.0.20, type: NodePort, externalTrafficPolicy: Local, nodePort: 30080}
  endpoints: [{addresses: [10.244.0.2], nodeName: n1}, {addresses: [10.244.1.2], nodeName: n2}]
  rules:
    service-nodeports: {tcp . 30080: goto nodeport-tcp-local-1-of-2}
    endpoints-nodeport-tcp:
      {30080 . 0: 10.244.0.2 . 8080, 30080 . 65536: 10.244.0.2 . 8080, 30080 . 65537: 10.244.1.2 . 8080}
  absent: [unserved-nodeports]
- name: an external Local policy without a backend here drops outsiders and still serves pods
  spec: {clusterIP: 10.96.0.20, type: NodePort, externalTrafficPolicy: Local, nodePort: 30080}
  endpoints: [{addresses: [10.244.1.2], nodeName: n2}]
  rules:
    service-nodeports: {tcp . 30080: goto nodeport-tcp-local-0-of-1}
    unserved-nodeports: {tcp . 30080: goto discard}
- name: terminating backends that serve are used when nothing is ready
  spec: {clusterIP: 10.96.0.20}
  endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: false, serving: true, terminating: true}}
    - {addresses: [10.244.0.3], conditions: {ready: false, serving: false, terminating: true}}
  rules: {endpoints-ip-tcp: {"10.96.0.20 . 80 . 0": 10.244.0.2 . 8080}}
- name: a ready backend keeps the terminating ones out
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
- name: an external address is masqueraded and its source ranges hold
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
- name: who names networks of IPv6 alone lets nobody in by IPv4
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer, loadBalancerSourceRanges: ["2001:db8::/32"]}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {firewalled: {"192.0.2.7 . tcp . 80": ""}}
  absent: [admitted-tcp]
- name: source ranges within others are no more than those, which nftables would refuse
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer, loadBalancerSourceRanges: [10.1.0.0/16, 10.0.0.0/8, 10.0.0.0/8]}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  whole: {admitted-tcp: {"192.0.2.7 . 80 . 10.0.0.0/8": ""}}
- name: source ranges may be said by an annotation
  annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: "192.0.2.0/25, 192.0.2.128/25"}
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {admitted-tcp: {"192.0.2.7 . 80 . 192.0.2.0/24": ""}}
- name: a network of everybody is no restriction
  spec: {clusterIP: 10.96.0.20, type: LoadBalancer, loadBalancerSourceRanges: [0.0.0.0/0, "2001:db8::/32"]}
  ingress: [{ip: 192.0.2.7}]
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {service-ips: {"192.0.2.7 . tcp . 80": goto external-tcp-1}}
  absent: [firewalled, admitted-tcp]
- name: a Service of another proxy is left alone
  labels: {service.kubernetes.io/service-proxy-name: cluster-dns}
  spec: {clusterIP: 10.96.0.10}
  endpoints: [{addresses: [10.244.0.2]}]
  ignored: true
- name: a headless Service is left alone
  spec: {clusterIP: None}
  endpoints: [{addresses: [10.244.0.2]}]
  ignored: true
- name: a slice that is labelled headless is for DNS alone
  spec: {clusterIP: 10.96.0.20}
  slice_labels: {service.kubernetes.io/headless: ""}
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {unserved-ips: {"10.96.0.20 . tcp . 80": goto refuse}}
  absent: [service-ips]
- name: the same label of a Service with an address says nothing
  labels: {service.kubernetes.io/headless: ""}
  spec: {clusterIP: 10.96.0.20}
  endpoints: [{addresses: [10.244.0.2]}]
  rules: {service-ips: {"10.96.0.20 . tcp . 80": goto cluster-ip-tcp-1}}
