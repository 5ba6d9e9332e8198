# Written by `provision` for clusters with `etcd.offsite`; changes are overwritten.
groups:
  - name: backups
    rules:
      - alert: etcdOffsiteCopyMissing
        expr: |
          count by (cluster) (up{job="etcd"})
            unless on (cluster) hanse_etcd_offsite_snapshot_timestamp_seconds{job="node-exporter"}
        for: 30m
        labels: {severity: critical}
        annotations: {summary: "no etcd snapshot has reached the bucket of `etcd.offsite`"}
      - alert: etcdOffsiteCopyOld
        expr: |
          time() - max by (cluster) (hanse_etcd_offsite_snapshot_timestamp_seconds{job="node-exporter"})
            > max by (cluster) (hanse_etcd_offsite_max_age_seconds{job="node-exporter"})
        for: 15m
        labels: {severity: critical}
        annotations: {summary: "the newest off-site snapshot of etcd is {{ $value | humanizeDuration }} old"}
