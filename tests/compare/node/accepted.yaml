- scenarios: "*"
  path: "*status.resources"
  reason: Since 1.36, the status of a Pod has the resources of the whole Pod (InPlacePodLevelResourcesVerticalScaling).
- scenarios: "*"
  path: "*status.allocatedResources"
  reason: Since 1.36, the status of a Pod has the resources of the whole Pod (InPlacePodLevelResourcesVerticalScaling).
- scenarios: init/*
  path: status.initContainerStatuses.init.lastState.terminated
  reason: >-
    1.34 forgets the failed instance of an init container that later succeeded. Since 1.36 the last state is carried over
    from the previous status (RestartAllContainersOnContainerExits).
- scenarios: admission/critical-pod-too-large
  path: "*"
  reason: >-
    Hanse admits a critical Pod beyond the node's allocatable resources. Upstream's kubelet evicts other Pods for it, or
    rejects it if that is not enough.
- scenarios: http/response-control-character-in-header
  path: probeResult
  reason: Hanse replaces control characters in the message of an Event, so that a Pod's response cannot control a terminal.
