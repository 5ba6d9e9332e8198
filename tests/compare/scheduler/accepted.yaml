- scenarios: mixed-04
  path: "07 cordon a Node.*"
  reason: &retry >-
    The schedulers retry an unschedulable Pod after different changes that cannot make it fit, so one of them reports
    the new reasons earlier. Both retry every Pod after five minutes.
- scenarios: resources-01
  path: "10 enlarge a Node.*"
  reason: *retry
