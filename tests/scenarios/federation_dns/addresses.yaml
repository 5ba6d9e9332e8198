# Input: a Service in one member, with its endpoints and nodes. Output: addresses, hostnames and ready endpoints.
- name: a load balancer's address has the highest priority
  spec: {type: LoadBalancer, externalIPs: [192.0.2.9]}
  ingress: [{ip: 192.0.2.1}, {ip: '2001:db8::1'}, {hostname: lb.cloud.example}]
  nodes: {a: {InternalIP: [10.0.0.1]}}
  addresses: [192.0.2.1, '2001:db8::1']
  hostnames: [lb.cloud.example]
- name: external IPs of the Service are preferred to node addresses
  spec: {type: NodePort, externalIPs: [192.0.2.9]}
  nodes: {a: {InternalIP: [10.0.0.1]}}
  addresses: [192.0.2.9]
- name: a NodePort uses the addresses of ready nodes
  spec: {type: NodePort}
  nodes: {b: {InternalIP: [10.0.0.2]}, a: {InternalIP: [10.0.0.1]}, c: {InternalIP: [10.0.0.3], ready: false}}
  addresses: [10.0.0.1, 10.0.0.2]
- name: external node addresses are preferred to internal ones
  spec: {type: NodePort}
  nodes: {a: {InternalIP: [10.0.0.1]}, b: {InternalIP: [10.0.0.2], ExternalIP: [192.0.2.2]}}
  addresses: [192.0.2.2]
- name: a pending cloud load balancer has no address
  spec: {type: LoadBalancer}
  nodes: {a: {InternalIP: [10.0.0.1], providerID: 'aws:///a/i-1'}}
- name: a LoadBalancer Service without a cloud uses node addresses
  spec: {type: LoadBalancer}
  nodes: {a: {InternalIP: [10.0.0.1]}}
  addresses: [10.0.0.1]
- name: the policy can select node addresses, even in a cloud
  source: Nodes
  spec: {type: LoadBalancer}
  ingress: [{hostname: lb.cloud.example}]
  nodes: {a: {InternalIP: [10.0.0.1], providerID: 'aws:///a/i-1'}}
  addresses: [10.0.0.1]
- name: the policy can select only the load balancer
  source: LoadBalancer
  spec: {type: NodePort, externalIPs: [192.0.2.9]}
  nodes: {a: {InternalIP: [10.0.0.1]}}
- name: a ClusterIP cannot be reached from outside
  spec: {type: ClusterIP, clusterIP: 10.96.0.7}
  source: Nodes
  nodes: {a: {InternalIP: [10.0.0.1]}}
- name: with a Local traffic policy only nodes with an endpoint are used
  spec: {type: NodePort, externalTrafficPolicy: Local}
  nodes: {a: {InternalIP: [10.0.0.1]}, b: {InternalIP: [10.0.0.2]}}
  endpoints:
  - endpoints:
    - {addresses: [10.1.0.1], nodeName: b, conditions: {ready: true}}
    - {addresses: [10.1.0.2], nodeName: a, conditions: {ready: false}}
  ready: 1
  addresses: [10.0.0.2]
- name: nodes excluded from load balancing are skipped unless there are no others
  spec: {type: NodePort}
  nodes:
    a: {InternalIP: [10.0.0.1], labels: {node.kubernetes.io/exclude-from-external-load-balancers: ''}}
    b: {InternalIP: [10.0.0.2]}
  addresses: [10.0.0.2]
- name: the only node of a cluster is used even if it is excluded
  spec: {type: NodePort}
  nodes: {a: {InternalIP: [10.0.0.1], labels: {node.kubernetes.io/exclude-from-external-load-balancers: ''}}}
  addresses: [10.0.0.1]
- name: only the Service's IP families are used
  spec: {type: NodePort, ipFamilies: [IPv6]}
  nodes: {a: {InternalIP: [10.0.0.1, '2001:db8::1']}}
  addresses: ['2001:db8::1']
- name: unset readiness counts as ready, and slices are summed
  spec: {type: ClusterIP}
  endpoints:
  - endpoints: [{addresses: [10.1.0.1]}, {addresses: [10.1.0.2], conditions: {ready: false}}]
  - endpoints: [{addresses: [10.1.0.1]}, {addresses: [10.1.0.3], conditions: {}}]
  ready: 2
- name: Endpoints of old clusters are counted too
  spec: {type: LoadBalancer}
  ingress: [{ip: 192.0.2.1}]
  endpoints: [{subsets: [{addresses: [{ip: 10.1.0.1}, {ip: 10.1.0.2}], notReadyAddresses: [{ip: 10.1.0.3}]}]}]
  addresses: [192.0.2.1]
  ready: 2
- name: invalid addresses are omitted
  spec: {type: LoadBalancer}
  ingress: [{ip: 0.0.0.0}, {ip: 'not one'}, {ip: 192.0.2.1}]
  addresses: [192.0.2.1]
- name: with a Local traffic policy an external IP of a node without an endpoint is left out
  spec: {type: NodePort, externalTrafficPolicy: Local, externalIPs: [10.0.0.1, 10.0.0.2, 192.0.2.9]}
  nodes: {a: {InternalIP: [10.0.0.1]}, b: {InternalIP: [10.0.0.2]}}
  endpoints: [{endpoints: [{addresses: [10.1.0.1], nodeName: b}]}]
  ready: 1
  addresses: [10.0.0.2, 192.0.2.9]
  faults: []
- name: if that leaves none, the Service has a fault
  spec: {type: NodePort, externalTrafficPolicy: Local, externalIPs: [10.0.0.1]}
  nodes: {a: {InternalIP: [10.0.0.1]}, b: {InternalIP: [10.0.0.2]}}
  endpoints: [{endpoints: [{addresses: [10.1.0.1], nodeName: b}]}]
  ready: 1
  addresses: [10.0.0.1]
  faults: ['externalTrafficPolicy is Local, and no node with its external IPs has a Pod']
- name: a named target port that no ready Pod has is a fault
  spec: {type: LoadBalancer, ports: [{name: http, port: 80}, {name: tls, port: 443, targetPort: https}]}
  ingress: [{ip: 192.0.2.1}]
  endpoints:
  - {ports: [{name: http}], endpoints: [{addresses: [10.1.0.1]}]}
  - {ports: [{name: http}, {name: tls}], endpoints: [{addresses: [10.1.0.2], conditions: {ready: false}}]}
  ready: 1
  addresses: [192.0.2.1]
  faults: [no ready endpoint of the Service has the port https]
- name: a Pod that is published although it is not ready is a fault, but keeps its address
  spec: {type: NodePort, externalTrafficPolicy: Local}
  nodes: {a: {InternalIP: [10.0.0.1]}}
  endpoints: [{endpoints: [{addresses: [10.1.0.1], nodeName: a, conditions: {ready: true, serving: false}}]}]
  ready: 1
  addresses: [10.0.0.1]
  faults: [the Service has no ready endpoints]
- name: with a Local traffic policy the nodes of such Pods, and of terminating ones, are left out
  spec: {type: NodePort, externalTrafficPolicy: Local}
  nodes: {a: {InternalIP: [10.0.0.1]}, b: {InternalIP: [10.0.0.2]}, c: {InternalIP: [10.0.0.3]}}
  endpoints:
  - endpoints:
    - {addresses: [10.1.0.1], nodeName: a, conditions: {ready: true, serving: false}}
    - {addresses: [10.1.0.2], nodeName: b, conditions: {ready: true, serving: true, terminating: true}}
    - {addresses: [10.1.0.3], nodeName: c}
  ready: 3
  addresses: [10.0.0.3]
  faults: []
- name: nodes replace a load balancer without a fault if they have its ports
  spec: {type: LoadBalancer, ports: [{port: 30080, nodePort: 30080}]}
  nodes: {a: {InternalIP: [10.0.0.1]}}
  endpoints: [{ports: [{port: 80}], endpoints: [{addresses: [10.1.0.1]}]}]
  ready: 1
  addresses: [10.0.0.1]
  faults: []
