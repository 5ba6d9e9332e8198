---
# The user that runs the apiserver.
certificates_api_user: "{{ 'hanse-federation' if hanse_cluster.dns_zone else 'hanse-control' }}"
# The owner of each key. The first pattern that matches a path below /etc/kubernetes/pki applies; the default is root.
certificates_owners:
  # No service runs as this user. Root would not do, because some confined services run as root.
  - {match: "etcd/ca.key", owner: hanse-ca}
  - {match: "front-proxy-ca.key", owner: hanse-ca}
  - {match: "etcd/server.*", owner: hanse-etcd}
  - {match: "etcd/peer.*", owner: hanse-etcd}
  - {match: "ca.key", owner: "{{ certificates_api_user }}"}
  - {match: "sa.*", owner: "{{ certificates_api_user }}"}
  - {match: "encryption.yaml", owner: "{{ certificates_api_user }}"}
  - {match: "apiserver*", owner: "{{ certificates_api_user }}"}
  - {match: "front-proxy-client.*", owner: "{{ certificates_api_user }}"}
  - {match: "controller-manager*", owner: hanse-control}
  - {match: "scheduler*", owner: hanse-control}
  - {match: "prometheus*", owner: hanse-prometheus}
  - {match: "federation-controller-manager*", owner: hanse-federation}
  - {match: "federation-dns.*", owner: hanse-dns}
  - {match: "zone-transfer.key", owner: hanse-dns}
  - {match: "zone-*", owner: hanse-federation}
