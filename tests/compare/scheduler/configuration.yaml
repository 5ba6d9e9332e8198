apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
leaderElection: {leaderElect: false}
podMaxBackoffSeconds: 1
profiles:
  - schedulerName: default-scheduler
    plugins:
      multiPoint:
        # Its formula changed after 1.34.
        disabled: [{name: NodeResourcesBalancedAllocation}]
