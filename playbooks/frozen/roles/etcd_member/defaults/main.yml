---
# The directory of etcd's write-ahead log and database. Use a dedicated disk: fsync latency limits etcd's speed.
etcd_member_data_dir: /var/lib/etcd
# The directory of scheduled snapshots. They are encrypted with a key that the host cannot decrypt with.
etcd_member_snapshot_dir: /var/lib/hanse/etcd-snapshots
# From the inventory's `etcd` section: heartbeat interval and election timeout in milliseconds, and the quota in bytes.
etcd_member_heartbeat_ms: "{{ hanse_cluster.etcd_settings.heartbeat_interval }}"
etcd_member_election_ms: "{{ hanse_cluster.etcd_settings.election_timeout }}"
etcd_member_quota_bytes: "{{ hanse_cluster.etcd_settings.quota_bytes }}"
