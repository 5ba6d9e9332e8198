- scenarios: "*"
  path: "*.TXT"
  reason: >-
    CoreDNS 1.8.4 says that every name exists when asked for TXT. Its current source denies a missing name, as Hanse does.
- scenarios: "*"
  path: "*.SOA"
  reason: CoreDNS says that every name exists when asked for SOA. Hanse gives the same response code for every type.
- scenarios: service/*
  path: _tcp.*
  reason: >-
    The name has names below it, so Hanse says that it exists. After CoreDNS's NXDOMAIN, a resolver that minimizes its
    queries would not ask for them (RFC 8020).
- scenarios: service/*
  path: _*p.A*
  reason: CoreDNS also has addresses at the name of an SRV record. The Kubernetes DNS specification has none there.
- scenarios: service/*
  path: "*endpoint*.SRV"
  reason: CoreDNS also has SRV records at the name of an endpoint. The specification has none there.
- scenarios: service/*
  path: app-0.SRV
  reason: CoreDNS also has SRV records at the name of an endpoint. The specification has none there.
- scenarios: name/*.default.pod.cluster.local
  path: name.SRV
  reason: CoreDNS has an SRV record with port 0 at a Pod's name. The specification has none there.
- scenarios: external-name/*
  path: _*
  reason: CoreDNS 1.8.4 resolves any name below an ExternalName Service. Its current source denies them, as Hanse does.
- scenarios: external-name/*
  path: app-0.*
  reason: CoreDNS 1.8.4 resolves any name below an ExternalName Service. Its current source denies them, as Hanse does.
- scenarios: external-name/*side
  path: service.*
  reason: >-
    Where the target has no record of the type, or the type is not an address, CoreDNS omits the CNAME. Hanse includes
    it, with the response code of a target inside the cluster (RFC 6604).
- scenarios: external-name/trailing-dot
  path: service.*
  reason: As for the other ExternalName Services.
- scenarios: external-name/address
  path: service.*
  reason: Hanse resolves an externalName that is an IP address to that address. CoreDNS denies the name.
- scenarios: name/*missing.pod.cluster.local
  path: "*"
  reason: Hanse does not check that the namespace in a Pod's name exists, which would need another watch on every node.
- scenarios: name/cluster.local
  path: name.NS
  reason: CoreDNS finds its own address through the Service kube-dns, which the comparison does not have.
- scenarios: name/dns-version.cluster.local
  path: "*"
  reason: The name has a TXT record, so Hanse says that it exists. CoreDNS denies it for other types.
