# The zone contains these Services and EndpointSlices. Each query is followed by its rcode and answers.
services:
  - {name: web, spec: {clusterIP: 10.96.0.20, ports: [{name: http, port: 80}, {port: 9, protocol: UDP}]}}
  - {name: db, spec: {clusterIP: None}}
  - {name: out, spec: {type: ExternalName, externalName: example.org}}
  - {name: alias, spec: {type: ExternalName, externalName: web.prod.svc.cluster.local}}
slices:
  - service: db
    ports: [{name: sql, port: 5432}]
    endpoints:
      - {addresses: [10.244.1.5], hostname: db-0, conditions: {ready: true}}
      - {addresses: [10.244.2.6], conditions: {}}
      - {addresses: [10.244.3.7], conditions: {ready: false}}
questions:
  - {ask: web.prod.svc.cluster.local A, rcode: NOERROR, answers: ["A 10.96.0.20"]}
  - {ask: WEB.prod.SVC.cluster.local A, rcode: NOERROR, answers: ["A 10.96.0.20"]}
  - {ask: web.prod.svc.cluster.local AAAA, rcode: NOERROR, answers: [], soa: true}
  - {ask: _http._tcp.web.prod.svc.cluster.local SRV, rcode: NOERROR, answers: ["SRV 0 100 80 web.prod.svc.cluster.local."]}
  - {ask: _tcp.web.prod.svc.cluster.local A, rcode: NOERROR, answers: [], soa: true}
  - {ask: 20.0.96.10.in-addr.arpa PTR, rcode: NOERROR, answers: ["PTR web.prod.svc.cluster.local."]}
  - {ask: 21.0.96.10.in-addr.arpa PTR, rcode: NXDOMAIN, answers: [], soa: true}
  - {ask: db.prod.svc.cluster.local A, rcode: NOERROR, answers: ["A 10.244.1.5", "A 10.244.2.6"]}
  - {ask: db-0.db.prod.svc.cluster.local A, rcode: NOERROR, answers: ["A 10.244.1.5"]}
  - {ask: 10-244-2-6.db.prod.svc.cluster.local A, rcode: NOERROR, answers: ["A 10.244.2.6"]}
  - {ask: 5.1.244.10.in-addr.arpa PTR, rcode: NOERROR, answers: ["PTR db-0.db.prod.svc.cluster.local."]}
  - ask: _sql._tcp.db.prod.svc.cluster.local SRV
    rcode: NOERROR
    answers: ["SRV 0 100 5432 10-244-2-6.db.prod.svc.cluster.local.", "SRV 0 100 5432 db-0.db.prod.svc.cluster.local."]
  - {ask: out.prod.svc.cluster.local CNAME, rcode: NOERROR, answers: ["CNAME example.org."]}
  - ask: alias.prod.svc.cluster.local A
    rcode: NOERROR
    answers: ["A 10.96.0.20", "CNAME web.prod.svc.cluster.local."]
  - {ask: 10-244-9-9.prod.pod.cluster.local A, rcode: NOERROR, answers: ["A 10.244.9.9"]}
  - {ask: 10-244-9-999.prod.pod.cluster.local A, rcode: NXDOMAIN, answers: [], soa: true}
  - {ask: nothing.prod.svc.cluster.local A, rcode: NXDOMAIN, answers: [], soa: true}
  - {ask: prod.svc.cluster.local A, rcode: NOERROR, answers: [], soa: true}
  - {ask: dns-version.cluster.local TXT, rcode: NOERROR, answers: ['TXT "1.1.0"']}
  - {ask: xcluster.local A, rcode: OUTSIDE}
  - {ask: example.org A, rcode: OUTSIDE}
