# Namespaces x, y and z (labeled ns=x …) each have Pods a, b and c (labeled pod=a …), which serve ports 80 and 81 over
# TCP and UDP, named serve-80-tcp and so on. Each step applies policies (null deletes one) and adds labels. Traffic is
# then allowed unless it is listed in `closed`; `open` lists exceptions to that. "x/a > *" means from x/a to any Pod on
# every port, and "* > x/a 81/tcp" means on that port only. A Pod can always reach itself.
# Upstream's scenarios are in kubernetes, test/e2e/network/netpol/network_policy.go.

- name: default-deny-ingress isolates a namespace
  steps:
    - policies: {x/deny: {podSelector: {}, policyTypes: [Ingress]}}
      closed: ["* > x/*"]
- name: default-deny-all blocks both directions
  steps:
    - policies: {x/deny: {podSelector: {}, policyTypes: [Ingress, Egress]}}
      closed: ["* > x/*", "x/* > *"]
- name: a Pod selector allows Pods from the server's namespace
  steps:
    - policies: {x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{podSelector: {matchLabels: {pod: b}}}]}]}}
      closed: ["* > x/a"]
      open: ["x/b > x/a"]
- name: one Pod is reachable in an isolated namespace
  steps:
    - policies:
        x/deny: {podSelector: {}, policyTypes: [Ingress]}
        x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{podSelector: {}, namespaceSelector: {}}]}]}
      closed: ["* > x/b", "* > x/c"]
- name: an empty namespace selector allows all namespaces
  steps:
    - policies: {x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: {}}]}]}}
- name: a namespace selector allows one other namespace
  steps:
    - policies:
        x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}}]}]}
      closed: ["x/* > x/a", "z/* > x/a"]
- name: a Pod selector with expressions
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{podSelector: {matchExpressions: [{key: pod, operator: In, values: [b]}]}}]}]
      closed: ["* > x/a"]
      open: ["x/b > x/a"]
- name: a namespace selector with expressions
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchExpressions: [{key: ns, operator: In, values: [y]}]}}]}]
      closed: ["x/* > x/a", "z/* > x/a"]
- name: a Pod selector or a namespace selector
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress:
            - from:
                - namespaceSelector: {matchExpressions: [{key: ns, operator: NotIn, values: [x]}]}
                - podSelector: {matchLabels: {pod: b}}
      closed: ["x/c > x/a"]
- name: a Pod selector and a namespace selector
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress:
            - from:
                - namespaceSelector: {matchExpressions: [{key: ns, operator: NotIn, values: [x]}]}
                  podSelector: {matchLabels: {pod: b}}
      closed: ["* > x/a"]
      open: ["y/b > x/a", "z/b > x/a"]
- name: several Pods of several namespaces
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress:
            - from:
                - namespaceSelector: {matchExpressions: [{key: ns, operator: NotIn, values: [x]}]}
                  podSelector: {matchExpressions: [{key: pod, operator: In, values: [b, c]}]}
      closed: ["x/* > x/a", "*/a > x/a"]
- name: any of several Pod selectors
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{podSelector: {matchLabels: {pod: b}}}, {podSelector: {matchLabels: {pod: c}}}]}]
      closed: ["* > x/a"]
      open: ["x/b > x/a", "x/c > x/a"]
- name: one Pod of one other namespace
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}, podSelector: {matchLabels: {pod: a}}}]}]
      closed: ["* > x/a"]
      open: ["y/a > x/a"]
- name: one port for one namespace
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}}], ports: [{port: 81, protocol: TCP}]}]
      closed: ["* > x/a"]
      open: ["y/* > x/a 81/tcp"]
- name: policies for the same Pod are additive
  steps:
    - policies:
        x/a-81:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}}], ports: [{port: 81}]}]
      closed: ["* > x/a"]
      open: ["y/* > x/a 81/tcp"]
    - policies:
        x/a-80:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}}], ports: [{port: 80}]}]
      closed: ["* > x/a"]
      open: ["y/* > x/a */tcp"]
- name: allow-all
  steps:
    - policies: {x/all: {podSelector: {}, ingress: [{}]}}
- name: ingress to a named port
  steps:
    - policies: {x/named: {podSelector: {}, ingress: [{ports: [{port: serve-81-tcp}]}]}}
      closed: ["* > x/*"]
      open: ["* > x/* 81/tcp"]
- name: a named port for one namespace
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}}], ports: [{port: serve-80-tcp, protocol: TCP}]}]
      closed: ["* > x/a"]
      open: ["y/* > x/a 80/tcp"]
- name: egress to a named port
  steps:
    - policies: {x/named: {podSelector: {}, policyTypes: [Egress], egress: [{ports: [{port: serve-80-tcp}]}]}}
      closed: ["x/* > *"]
      open: ["x/* > * 80/tcp"]
- name: an updated policy takes effect
  steps:
    - policies: {x/mutates: {podSelector: {}, ingress: [{}]}}
    - policies: {x/mutates: {podSelector: {}, ingress: []}}
      closed: ["* > x/*"]
- name: a relabeled namespace is allowed
  steps:
    - policies:
        x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: {matchLabels: {ns2: "new"}}}]}]}
      closed: ["* > x/a"]
    - namespaces: {y: {ns2: "new"}}
      closed: ["* > x/a"]
      open: ["y/* > x/a"]
- name: a relabeled Pod is allowed
  steps:
    - policies:
        x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{podSelector: {matchLabels: {pod: b, pod2: "new"}}}]}]}
      closed: ["* > x/a"]
    - pods: {x/b: {pod2: "new"}}
      closed: ["* > x/a"]
      open: ["x/b > x/a"]
- name: Pods of other namespaces are denied
  steps:
    - policies: {x/own: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}}
      closed: ["y/* > x/*", "z/* > x/*"]
- name: a relabeled Pod becomes isolated
  steps:
    - policies: {x/deny: {podSelector: {matchLabels: {target: isolated}}, policyTypes: [Ingress]}}
    - pods: {x/a: {target: isolated}}
      closed: ["* > x/a"]
- name: egress is denied for one Pod
  steps:
    - policies: {x/a: {podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress]}}
      closed: ["x/a > *"]
- name: egress is denied for a namespace
  steps:
    - policies: {x/deny: {podSelector: {}, policyTypes: [Egress]}}
      closed: ["x/* > *"]
- name: ingress and egress in one policy
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          policyTypes: [Ingress, Egress]
          ingress: [{from: [{podSelector: {matchLabels: {pod: b}}}]}]
          egress: [{ports: [{port: 80}]}]
      closed: ["* > x/a", "x/a > *"]
      open: ["x/b > x/a", "x/a > * 80/tcp"]
- name: a client's egress policy applies even if the server allows ingress
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          policyTypes: [Egress]
          egress: [{to: [{namespaceSelector: {matchLabels: {ns: y}}, podSelector: {matchLabels: {pod: a}}}]}]
        y/a: &from_x_a
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: x}}, podSelector: {matchLabels: {pod: a}}}]}]
        y/b: {<<: *from_x_a, podSelector: {matchLabels: {pod: b}}}
      closed: ["x/a > *", "* > y/a", "* > y/b"]
      open: ["x/a > y/a"]
- name: egress to one Pod of another namespace
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          policyTypes: [Egress]
          egress: [{to: [{namespaceSelector: {matchLabels: {ns: y}}, podSelector: {matchLabels: {pod: a}}}]}]
      closed: ["x/a > *"]
      open: ["x/a > y/a"]
- name: every port of one protocol
  steps:
    - policies: {x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{ports: [{protocol: TCP}]}]}}
      closed: ["* > x/a */udp"]
- name: allow-all together with a narrow ingress rule
  steps:
    - policies: {x/narrow: {podSelector: {}, ingress: [{ports: [{port: 80}]}]}}
      closed: ["* > x/* 81/*", "* > x/* */udp"]
    - policies: {x/all: {podSelector: {}, ingress: [{}]}}
- name: allow-all together with a narrow egress rule
  steps:
    - policies: {x/narrow: {podSelector: {}, policyTypes: [Egress], egress: [{ports: [{port: 80}]}]}}
      closed: ["x/* > * 81/*", "x/* > * */udp"]
    - policies: {x/all: {podSelector: {}, policyTypes: [Egress], egress: [{}]}}
- name: a deleted policy no longer applies
  steps:
    - policies: {x/deny: {podSelector: {}, policyTypes: [Ingress, Egress]}}
      closed: ["* > x/*", "x/* > *"]
    - policies: {x/deny: null}
- name: egress to a CIDR
  steps:
    - policies:
        x/a: {podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: "{y/b}/32"}}]}]}
      closed: ["x/a > *"]
      open: ["x/a > y/b"]
- name: egress to a CIDR with an exception
  steps:
    - policies: &except_b
        x/a:
          podSelector: {matchLabels: {pod: a}}
          policyTypes: [Egress]
          egress: [{to: [{ipBlock: {cidr: 0.0.0.0/4, except: ["{x/b}/32"]}}]}]
      closed: ["x/a > x/b"]
- name: an excepted address is allowed by another rule
  steps:
    - policies: *except_b
      closed: ["x/a > x/b"]
    - policies:
        x/b: {podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: "{x/b}/32"}}]}]}
- name: ingress and egress rules are independent
  steps:
    - policies: {x/out: {podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress], egress: [{}]}}
    - policies: {x/in: {podSelector: {matchLabels: {pod: a}}, policyTypes: [Ingress]}}
      closed: ["* > x/a"]
- name: an SCTP rule does not match TCP
  steps:
    - policies:
        x/deny: {podSelector: {}, policyTypes: [Ingress]}
        x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{ports: [{port: 81, protocol: SCTP}]}]}
      closed: ["* > x/*"]
- name: allowing only SCTP denies all other protocols
  steps:
    - policies: {x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{ports: [{port: 80, protocol: SCTP}]}]}}
      closed: ["* > x/a"]
- name: a UDP rule does not match TCP
  steps:
    - policies: {x/a: {podSelector: {matchLabels: {pod: a}}, ingress: [{ports: [{port: 81, protocol: UDP}]}]}}
      closed: ["* > x/a"]
      open: ["* > x/a 81/udp"]
- name: a namespace selected by its name label
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: y}}}]}]
      closed: ["x/* > x/a", "z/* > x/a"]
- name: all namespaces except one, by name label
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          policyTypes: [Egress]
          egress:
            - to: [{namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [y]}]}}]
      closed: ["x/a > y/*"]
- name: one UDP port for one namespace
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{from: [{namespaceSelector: {matchLabels: {ns: y}}}], ports: [{port: 81, protocol: UDP}]}]
      closed: ["* > x/a"]
      open: ["y/* > x/a 81/udp"]
- name: port ranges, some of which overlap
  steps:
    - policies:
        x/a:
          podSelector: {matchLabels: {pod: a}}
          ingress: [{ports: [{port: 81, endPort: 90}, {port: 85, endPort: 99}, {port: 1, endPort: 80, protocol: UDP}]}]
      closed: ["* > x/a"]
      open: ["* > x/a 81/tcp", "* > x/a 80/udp"]
