- scenarios: "*"
  path: events.goFunctions
  reason: Upstream's messages name the Go function that failed. Hanse's have the same text without that name.
- scenarios: mount/read-only-volume
  path: exec.*
  reason: >-
    Upstream passes a PersistentVolume's csi.readOnly only to ControllerPublishVolume. Hanse also mounts the volume
    read-only, and an upgrade must not make such a volume writable.
- scenarios: mount/read-only-volume
  path: running.calls.*.readonly
  reason: As above.
- scenarios: inline/only
  path: released.calls.*
  reason: >-
    Upstream stages a persistent volume before it finds that the CSIDriver allows only inline volumes. Hanse checks
    first, and does not call the driver.
- scenarios: register/old-version
  path: registration.0
  reason: Both refuse the driver and name its versions. Hanse's message is shorter.
- scenarios: register/topology-collision
  path: registration.0
  reason: Upstream's message also has the timeout of its retry loop. The cause is worded alike.
- scenarios: bind/no-provisioner
  path: events.*ProvisioningFailed.0
  reason: Hanse adds to upstream's message that volumes of this class are created manually.
