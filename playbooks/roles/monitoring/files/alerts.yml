# Written by `provision`; changes are overwritten. Where upstream's mixins have the alert, it has their name.
groups:
  # These need Prometheus's series, or must work while the controller manager cannot.
  # The label `problem` marks an alert that the cluster's list of problems already covers.
  - name: series
    rules:
      - alert: TargetDown
        expr: 100 * count by (cluster, job) (up == 0) / count by (cluster, job) (up) > 10
        for: 10m
        labels: {severity: warning, problem: "true"}
        annotations: {summary: "{{ $value | humanize }} % of {{ $labels.job }} targets are down"}
      - alert: KubeAPIErrorBudgetBurn
        # The error budget is 1 % of requests in 30 days. At this rate it lasts two days.
        expr: |
          (
            sum by (cluster) (rate(apiserver_request_total{job="apiserver",code=~"5.."}[1h]))
              / sum by (cluster) (rate(apiserver_request_total{job="apiserver"}[1h])) > 14.4 * 0.01
          ) and (
            sum by (cluster) (rate(apiserver_request_total{job="apiserver",code=~"5.."}[5m]))
              / sum by (cluster) (rate(apiserver_request_total{job="apiserver"}[5m])) > 14.4 * 0.01
          )
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $value | humanizePercentage }} of API requests fail"}
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical, problem: "true"}
        annotations: {summary: "etcd member {{ $labels.instance }} has no leader"}
      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "etcd's disk on {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write"}
      - alert: LogLinesLost
        expr: sum by (cluster, instance) (increase(hanse_log_lines_lost_total[15m])) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $value | humanize }} log lines were lost on {{ $labels.instance }}"}
      - alert: ProblemsNotChecked
        expr: |
          count by (cluster) (up{job="kube-controller-manager"})
            unless on (cluster) (time() - hanse_problem_check_timestamp_seconds < 120)
        for: 5m
        labels: {severity: critical, problem: "true"}
        annotations: {summary: "the controller manager does not check for problems, so they are unknown"}
  # These only repeat the controller manager's problems, with their severities and after their delays.
  - name: problems
    rules:
      - record: hanse:problem:firing
        expr: max without (instance, job, state, check) (hanse_problem{state="firing",check!="alerts"})
      - &problem
        alert: KubePodCrashLooping
        expr: hanse:problem:firing{cause=~"CrashLoop|OutOfMemory|LivenessProbe|StartupProbe|InitContainer|StartError"}
        labels: {problem: "true"}
        annotations: {summary: "{{ $labels.kind }} {{ $labels.name }} has the problem {{ $labels.reason }}: run provision status"}
      - <<: *problem
        alert: KubePodNotReady
        expr: |
          hanse:problem:firing{reason=~"ApplicationDown|ApplicationDegraded|RolloutStuck|JobStuck",
            cause!~"CrashLoop|OutOfMemory|LivenessProbe|StartupProbe|InitContainer|StartError"}
      - {<<: *problem, alert: KubeDeploymentRolloutStuck, expr: 'hanse:problem:firing{reason="KubeDeploymentRolloutStuck"}'}
      - {<<: *problem, alert: KubeHpaMaxedOut, expr: 'hanse:problem:firing{reason="KubeHpaMaxedOut"}'}
      - {<<: *problem, alert: KubeJobFailed, expr: 'hanse:problem:firing{reason="KubeJobFailed"}'}
      - {<<: *problem, alert: KubeNodeNotReady, expr: 'hanse:problem:firing{reason="KubeNodeNotReady"}'}
      - {<<: *problem, alert: NodeFilesystemAlmostOutOfSpace, expr: 'hanse:problem:firing{reason="NodeFilesystemAlmostOutOfSpace"}'}
      - {<<: *problem, alert: KubeControllerStuck, expr: 'hanse:problem:firing{reason="KubeControllerStuck"}'}
      - {<<: *problem, alert: AddonNotApplied, expr: 'hanse:problem:firing{reason="AddonNotApplied"}'}
      - {<<: *problem, alert: CertificateExpiration, expr: 'hanse:problem:firing{reason="CertificateExpiration"}'}
      - {<<: *problem, alert: ManagedCertificateNotRenewed, expr: 'hanse:problem:firing{reason="ManagedCertificateNotRenewed"}'}
      - {<<: *problem, alert: ManagedCertificateNotReady, expr: 'hanse:problem:firing{reason="ManagedCertificateNotReady"}'}
      - {<<: *problem, alert: etcdDatabaseQuotaLowSpace, expr: 'hanse:problem:firing{reason="etcdDatabaseQuotaLowSpace"}'}
      - {<<: *problem, alert: etcdOffsiteCopyMissing, expr: 'hanse:problem:firing{reason="etcdOffsiteCopyMissing"}'}
      - {<<: *problem, alert: etcdOffsiteCopyOld, expr: 'hanse:problem:firing{reason="etcdOffsiteCopyOld"}'}
      - {<<: *problem, alert: KubePersistentVolumeFillingUp, expr: 'hanse:problem:firing{reason="KubePersistentVolumeFillingUp"}'}
      - {<<: *problem, alert: LocalClaimFailing, expr: 'hanse:problem:firing{reason="LocalClaimFailing"}'}
      - {<<: *problem, alert: LocalClaimAtRisk, expr: 'hanse:problem:firing{reason="LocalClaimAtRisk"}'}
      - {<<: *problem, alert: LocalStorageFailing, expr: 'hanse:problem:firing{reason="LocalStorageFailing"}'}
      - {<<: *problem, alert: LocalStorageAtRisk, expr: 'hanse:problem:firing{reason="LocalStorageAtRisk"}'}
      - {<<: *problem, alert: ReplicatedClaimAtRisk, expr: 'hanse:problem:firing{reason="ReplicatedClaimAtRisk"}'}
      - {<<: *problem, alert: ApplicationBackupFailed, expr: 'hanse:problem:firing{reason="ApplicationBackupFailed"}'}
      - {<<: *problem, alert: ApplicationBackupOverdue, expr: 'hanse:problem:firing{reason="ApplicationBackupOverdue"}'}
      - {<<: *problem, alert: ApplicationDataReplaced, expr: 'hanse:problem:firing{reason="ApplicationDataReplaced"}'}
      - {<<: *problem, alert: ApplicationDrillFailed, expr: 'hanse:problem:firing{reason="ApplicationDrillFailed"}'}
      - {<<: *problem, alert: ApplicationDrillOverdue, expr: 'hanse:problem:firing{reason="ApplicationDrillOverdue"}'}
      - {<<: *problem, alert: BackupRepositoryCheckFailed, expr: 'hanse:problem:firing{reason="BackupRepositoryCheckFailed"}'}
      - <<: *problem
        alert: HanseProblem
        expr: hanse:problem:firing unless ignoring (alertname, alertstate, problem) ALERTS{alertname!="HanseProblem"}
