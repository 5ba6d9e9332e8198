# Written by `provision`; changes are overwritten. Where upstream's mixins have the alert, it has their name and threshold.
groups:
  - name: services
    rules:
      - alert: TargetDown
        expr: 100 * count by (cluster, job) (up == 0) / count by (cluster, job) (up) > 10
        for: 10m
        labels: {severity: warning}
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
      - alert: KubeControllerStuck
        expr: hanse_controller_stuck{job="kube-controller-manager"} > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "controller {{ $labels.name }} on {{ $labels.instance }} makes no progress"}
      - alert: AddonNotApplied
        expr: hanse_addons_failing{job="kube-controller-manager"} > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} addon files or objects cannot be applied"}
      - alert: CertificateExpiration
        expr: hanse_certificate_expiration_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "certificate {{ $labels.certificate }} of {{ $labels.instance }} expires in less than a week"}
  - name: etcd
    rules:
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "etcd member {{ $labels.instance }} has no leader"}
      - alert: etcdDatabaseQuotaLowSpace
        expr: etcd_mvcc_db_total_size_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 0.95
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "the etcd database on {{ $labels.instance }} is {{ $value | humanizePercentage }} full"}
      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "etcd's disk on {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write"}
  - name: logs
    rules:
      - alert: LogLinesLost
        expr: sum by (cluster, instance) (increase(hanse_log_lines_lost_total[15m])) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $value | humanize }} log lines were lost on {{ $labels.instance }}"}
  - name: nodes
    rules:
      - alert: KubeNodeNotReady
        expr: kube_node_status_condition{job="kube-state-metrics",condition="Ready",status="true"} == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "node {{ $labels.node }} is not Ready"}
      - alert: NodeFilesystemAlmostOutOfSpace
        expr: |
          node_filesystem_avail_bytes{job="node-exporter",fstype!=""}
            / node_filesystem_size_bytes{job="node-exporter",fstype!=""} < 0.05
          and node_filesystem_readonly{job="node-exporter",fstype!=""} == 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.mountpoint }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"}
  - name: workloads
    rules:
      - alert: KubePodCrashLooping
        expr: |
          max_over_time(kube_pod_container_status_waiting_reason{
            job="kube-state-metrics",reason="CrashLoopBackOff"}[5m]) >= 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} is crash looping"}
      - alert: KubePodNotReady
        # Pods of Jobs are excluded, because the Job's own alert covers them.
        expr: |
          sum by (cluster, namespace, pod) (
            kube_pod_status_phase{job="kube-state-metrics",phase=~"Pending|Unknown|Failed"}
            unless on (cluster, namespace, pod) kube_pod_owner{job="kube-state-metrics",owner_kind="Job"}
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} is not running"}
      - alert: KubeDeploymentRolloutStuck
        expr: |
          kube_deployment_status_condition{job="kube-state-metrics",condition="Progressing",status="false"} != 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "the rollout of {{ $labels.namespace }}/{{ $labels.deployment }} is stuck"}
      - alert: KubeHpaMaxedOut
        expr: |
          kube_horizontalpodautoscaler_status_current_replicas{job="kube-state-metrics"}
            == kube_horizontalpodautoscaler_spec_max_replicas{job="kube-state-metrics"}
          and kube_horizontalpodautoscaler_spec_max_replicas{job="kube-state-metrics"}
            != kube_horizontalpodautoscaler_spec_min_replicas{job="kube-state-metrics"}
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.namespace }}/{{ $labels.horizontalpodautoscaler }} has reached its maximum replicas"}
      - alert: KubeJobFailed
        expr: kube_job_failed{job="kube-state-metrics"} > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed"}
      - alert: KubePersistentVolumeFillingUp
        expr: |
          kubelet_volume_stats_available_bytes{job="kubelet",metrics_path="/metrics"}
            / kubelet_volume_stats_capacity_bytes{job="kubelet",metrics_path="/metrics"} < 0.03
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage }} left"}
      - alert: LocalClaimFailing
        expr: hanse_volume_problem{job="kubelet",level="critical",persistentvolumeclaim!=""} > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} reports {{ $labels.reason }}: run provision status"}
      - alert: LocalClaimAtRisk
        expr: hanse_volume_problem{job="kubelet",level="warning",persistentvolumeclaim!=""} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} reports {{ $labels.reason }}: run provision status"}
      - alert: ReplicatedClaimAtRisk
        # Without the reason, so that the wait continues when that changes.
        expr: |
          max by (cluster, namespace, persistentvolumeclaim) (
            hanse_replicated_claim_survives{job="kube-state-metrics"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} would not survive its node: run provision status"}
      - alert: LocalStorageFailing
        expr: hanse_volume_problem{job="kubelet",level="critical",persistentvolumeclaim=""} > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "node {{ $labels.instance }} reports {{ $labels.reason }}: run provision status"}
      - alert: LocalStorageAtRisk
        expr: hanse_volume_problem{job="kubelet",level="warning",persistentvolumeclaim="",reason!="VolumeUnknown"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "node {{ $labels.instance }} reports {{ $labels.reason }}: run provision status"}
