- scenarios: "*job-*"
  path: "* set suspend.Job/app.status.startTime"
  reason: In 1.36, suspending a Job clears its start time (MutableSchedulingDirectivesForSuspendedJobs). 1.34 keeps it.
- scenarios: budget-08
  path: "12 release a Pod.PodDisruptionBudget/app"
  reason: >-
    Upstream does not update a budget when a Pod's labels stop matching it, so it counts the Pod until the next change.
    Hanse updates the budget immediately.
- scenarios: statefulset-22
  path: "*.PersistentVolumeClaim/*"
  reason: &retain >-
    When the retention policy changes to Retain, Hanse removes the claims' owners immediately. Upstream waits until the
    Pod and those before it are ready, and deletes the claims if the StatefulSet is deleted before that.
- scenarios: statefulset-22
  path: "*SuccessfulUpdate: Update Pod *"
  reason: *retain
