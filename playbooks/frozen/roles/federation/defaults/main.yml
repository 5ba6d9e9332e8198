---
# The controller manager uses the apiserver on its own host. If that fails, it loses its lease to an instance on a
# healthy host.
federation_api_server: "https://127.0.0.1:{{ hanse_host.ports.api }}"
# All apiservers, the local one first, so that the name server still gets updates when the local one is down. The order
# must be stable, unlike that of `difference`, or the name server would be restarted needlessly.
federation_api_servers: >-
  {{ ["https://" ~ hanse_host.address ~ ":" ~ hanse_host.ports.api]
  + (hanse_cluster.api_servers | reject("eq", hanse_host.api_url) | list) }}
# The apiserver uses only the member on its own host, so that it never reaches the store of an excluded host. Releases
# without the guard keep the list of all members.
federation_etcd_servers: >-
  {{ ["https://127.0.0.1:" ~ hanse_host.ports.etcd_client] if 'etcd-guard' in hanse_features
  else hanse_cluster.etcd | sort(attribute='name') | sort(attribute='address') | map(attribute='client_url') | list }}
# The directory of the embedded store on a single host. Several hosts use etcd.
federation_data_dir: /var/lib/hanse-federation
# Audit log rotation: maximum age in days, number of files, and megabytes per file.
federation_audit_log: /var/log/hanse/audit.log
federation_audit_max_age: 30
federation_audit_max_backups: 5
federation_audit_max_size: 100
# How long a stopping apiserver keeps serving while it reports not ready. Another host takes over the virtual address in
# that time.
federation_handover: 4s
