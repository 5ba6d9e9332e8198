- scenarios: host-port/*
  path: "*another localhost"
  reason: >-
    Hanse serves host ports on 127.0.0.1 only. With portmap, a Pod with host port 53 takes over the host's resolver on
    127.0.0.53.
- scenarios: fields/ranges-*
  path: "*n1 to load balancer"
  reason: >-
    loadBalancerSourceRanges does not apply to the node's own connections. A node that holds the address uses it as their
    source, and it reaches the same Pods through the cluster IP.
- scenarios: fields/ranges-other-family/*
  path: "*to load balancer"
  reason: If all source ranges are of the other IP family, upstream admits every client. Hanse admits none.
- scenarios: fields/ranges-annotation/*
  path: "*to load balancer"
  reason: Upstream leaves the annotation to the cloud's load balancer. Hanse is the load balancer, so it enforces it.
- scenarios: fields/other-protocol/*/local
  path: "* to *"
  reason: >-
    Hanse matches the ports of a Service and an EndpointSlice by name alone, so a hand-written slice that leaves its
    protocol at the default also serves UDP.
- scenarios: fields/other-port-name/balanced-local/local
  path: "*health*"
  reason: Upstream reports a node as healthy for an endpoint that has none of the Service's ports. Hanse does not.
- scenarios: change/last-leaves/*/UDP
  path: "*kept open"
  reason: >-
    After the last endpoint has left, upstream 1.34 keeps sending existing UDP flows to its address, which another Pod
    may get. Hanse deletes the flows.
- scenarios: ipv6/*
  path: "*health.IPv4"
  reason: Hanse also serves the health check of an IPv6 Service over IPv4, which existing load balancers may use.
- scenarios: "*/IPv6"
  path: "*health.IPv4"
  reason: Hanse also serves the health check of an IPv6 Service over IPv4, which existing load balancers may use.
- scenarios: fields/headless-label/*
  path: "*"
  reason: >-
    Upstream 1.34 ignores a Service that has a cluster IP and the label of headless EndpointSlices. Hanse ignores only the
    slices that have the label, and so refuses connections.
