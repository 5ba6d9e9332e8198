# Written by `provision`; changes are overwritten.
groups:
  - name: https
    rules:
      - alert: ManagedCertificateNotRenewed
        # A quarter of the time between the planned renewal and the expiration has passed.
        expr: |
          time() > 0.75 * hanse_acme_certificate_renewal_timestamp_seconds{job="kube-controller-manager"}
            + 0.25 * hanse_acme_certificate_expiration_timestamp_seconds{job="kube-controller-manager"}
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "the renewal of the certificate in {{ $labels.namespace }}/{{ $labels.secret }} is overdue"}
      - alert: ManagedCertificateNotReady
        expr: hanse_acme_certificate_ready{job="kube-controller-manager"} == 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "no valid certificate has been issued for {{ $labels.namespace }}/{{ $labels.secret }}"}
  - name: backups
    rules:
      - alert: ApplicationBackupFailed
        expr: hanse_backup_failed{job="kube-controller-manager"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the last backup of {{ $labels.namespace }}/{{ $labels.schedule }} failed"}
      - alert: ApplicationBackupOverdue
        expr: hanse_backup_overdue{job="kube-controller-manager"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "a backup of {{ $labels.namespace }}/{{ $labels.schedule }} is overdue"}
      - alert: ApplicationDataReplaced
        expr: hanse_backup_contents_unrelated{job="kube-controller-manager"} > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "a claim of {{ $labels.namespace }}/{{ $labels.schedule }} has lost its data"}
      - alert: ApplicationDrillFailed
        expr: hanse_drill_failed{job="kube-controller-manager"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the last drill of {{ $labels.namespace }}/{{ $labels.drill }} failed"}
      - alert: ApplicationDrillOverdue
        expr: hanse_drill_overdue{job="kube-controller-manager"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "a drill of {{ $labels.namespace }}/{{ $labels.drill }} is overdue"}
      - alert: BackupRepositoryCheckFailed
        expr: hanse_backup_check_failed{job="kube-controller-manager"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the repository of {{ $labels.namespace }}/{{ $labels.schedule }} failed its check"}
