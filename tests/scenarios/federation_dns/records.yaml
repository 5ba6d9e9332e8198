# Service shop/web of federation fed in zone example.com. Input: members and policy. Output: records (name type values).
# Names are shortened: `svc` is web.shop.fed.svc, and the zone's suffix is omitted.
- name: every level resolves to its members
  members:
  - {cluster: a, region: r1, zones: [z1], addresses: [192.0.2.1], ready: 1}
  - {cluster: b, region: r1, zones: [z2], addresses: [192.0.2.2, '2001:db8::2'], ready: 3}
  - {cluster: c, region: r2, zones: [z3], addresses: [192.0.2.3], ready: 1}
  records:
  - svc A 192.0.2.1 192.0.2.2 192.0.2.3
  - svc AAAA 2001:db8::2
  - svc.r1 A 192.0.2.1 192.0.2.2
  - svc.r1 AAAA 2001:db8::2
  - svc.z1.r1 A 192.0.2.1
  - svc.z2.r1 A 192.0.2.2
  - svc.z2.r1 AAAA 2001:db8::2
  - svc.r2 A 192.0.2.3
  - svc.z3.r2 A 192.0.2.3
- name: a zone or region without endpoints falls back to the next level
  members:
  - {cluster: a, region: r1, zones: [z1], addresses: [192.0.2.1], ready: 0}
  - {cluster: b, region: r2, zones: [z2, z3], addresses: [192.0.2.2], ready: 1}
  records:
  - svc A 192.0.2.2
  - svc.r1 CNAME svc
  - svc.z1.r1 CNAME svc.r1
  - svc.r2 A 192.0.2.2
  - svc.z2.r2 A 192.0.2.2
  - svc.z3.r2 A 192.0.2.2
- name: the last records stay when no member has endpoints
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members: [{cluster: a, addresses: [192.0.2.1], ready: 0}]
  records: [svc A 192.0.2.1 stale]
- name: the last records stay until the new member is ready
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members: [{cluster: b, addresses: [192.0.2.2], ready: 0}]
  records: [svc A 192.0.2.1 stale]
- name: a Service that never served has no records
  members: [{cluster: a, addresses: [192.0.2.1], ready: 0}]
  records: []
- name: a suspect member keeps its records
  members: [{cluster: a, phase: Suspect, addresses: [192.0.2.1], ready: 1}]
  records: [svc A 192.0.2.1]
- name: an unreachable member loses its records
  members:
  - {cluster: a, phase: Unreachable, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, addresses: [192.0.2.2], ready: 1}
  records: [svc A 192.0.2.2]
- name: the last records stay when every member is lost
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members: [{cluster: a, phase: Unreachable, addresses: [192.0.2.1], ready: 1}]
  records: [svc A 192.0.2.1 stale]
- name: the last records are removed when they are too old
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  policy: {staleSeconds: 0}
  members: [{cluster: a, phase: Unreachable, addresses: [192.0.2.1], ready: 1}]
  records: []
- name: missing status does not remove records
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members: [{cluster: a}]
  records: [svc A 192.0.2.1 stale]
- name: a partitioned federation changes nothing
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}, {cluster: b, addresses: [192.0.2.2], ready: 1}]
  isolated: true
  members: [{cluster: a, phase: Unreachable}, {cluster: b, addresses: [192.0.2.2], ready: 1}]
  records: [svc A 192.0.2.1 192.0.2.2]
- name: a Service that is no longer placed has no records
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members: []
  records: []
- name: the records of a leaving member are removed, even for the last member
  before: [{cluster: a, region: r1, addresses: [192.0.2.1], ready: 1}]
  members: [{cluster: a, region: r1, phase: Leaving, addresses: [192.0.2.1], ready: 1}]
  records: []
- name: one hostname is a CNAME
  members: [{cluster: a, region: r1, hostnames: [lb.cloud.example.], ready: 1}]
  records: [svc CNAME lb.cloud.example, svc.r1 CNAME lb.cloud.example]
- name: hostnames of several clusters become their resolved addresses
  members:
  - {cluster: a, region: r1, hostnames: [one.cloud.example], resolved: [192.0.2.1], ready: 1}
  - {cluster: b, region: r2, hostnames: [two.cloud.example], resolved: [192.0.2.2, 192.0.2.3], ready: 1}
  records:
  - svc A 192.0.2.1 192.0.2.2 192.0.2.3
  - svc.r1 CNAME one.cloud.example
  - svc.r2 CNAME two.cloud.example
- name: a hostname together with an address becomes addresses
  members:
  - {cluster: a, hostnames: [one.cloud.example], resolved: [192.0.2.1], ready: 1}
  - {cluster: b, addresses: [192.0.2.2], ready: 1}
  records: [svc A 192.0.2.1 192.0.2.2]
- name: weights are recorded and weight zero drains a member
  policy: {strategy: Weighted, weights: [{cluster: a, weight: 3}, {cluster: b, weight: 0}]}
  members:
  - {cluster: a, region: r1, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, region: r1, addresses: [192.0.2.2], ready: 1}
  - {cluster: c, region: r1, addresses: [192.0.2.3], ready: 1}
  records: [svc A 192.0.2.1*3 192.0.2.3*1, svc.r1 CNAME svc]
- name: failover uses the first member in order
  policy: {strategy: Failover, order: [b, a]}
  members:
  - {cluster: a, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, addresses: [192.0.2.2], ready: 1}
  records: [svc A 192.0.2.2]
- name: failover switches to the next member
  policy: {strategy: Failover, order: [b, a]}
  members:
  - {cluster: a, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, addresses: [192.0.2.2], ready: 0}
  records: [svc A 192.0.2.1]
- name: failback is not immediate
  policy: {strategy: Failover, order: [b, a], failbackSeconds: 60}
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members:
  - {cluster: a, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, addresses: [192.0.2.2], ready: 1}
  records: [svc A 192.0.2.1]
- name: failback happens when the first member has been healthy for long enough
  policy: {strategy: Failover, order: [b, a], failbackSeconds: 0}
  before: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  members:
  - {cluster: a, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, addresses: [192.0.2.2], ready: 1}
  records: [svc A 192.0.2.2]
- name: geographic routing is left to the DNS server, but regions are computed here
  policy: {strategy: Geo, geo: [{cluster: a, networks: [198.51.100.0/24], regions: [r2]}]}
  members:
  - {cluster: a, region: r1, addresses: [192.0.2.1], ready: 1}
  - {cluster: b, region: r2, addresses: [192.0.2.2], ready: 1}
  records: [svc A 192.0.2.1@198.51.100.0/24 192.0.2.2, svc.r1 CNAME svc, svc.r2 A 192.0.2.1@198.51.100.0/24]
- name: hosts add relative or fully qualified names
  policy: {hosts: [www, shop.example.com], ttl: 30}
  members: [{cluster: a, addresses: [192.0.2.1], ready: 1}]
  records: [svc A 192.0.2.1, www A 192.0.2.1, shop A 192.0.2.1]
- name: a policy leaves out the names of regions and zones
  policy: {localNames: false, hosts: [www]}
  members: [{cluster: a, region: r1, zones: [z1, z2], addresses: [192.0.2.1], ready: 1}]
  records: [svc A 192.0.2.1, www A 192.0.2.1]
