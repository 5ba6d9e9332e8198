"""
The annotations on claims and volumes through which the binder, the scheduler and provisioners coordinate.

Source: k8s.io/component-helpers, storage/volume.
"""

BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
"""On a claim: binding has completed. If the volume is missing afterwards, the claim is Lost rather than Pending."""
BOUND_BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"
"""On a claim or a volume: the controller chose the binding, not the user."""
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""On a claim: the Node to provision a volume for. The provisioner removes it if it cannot provision there."""
STORAGE_PROVISIONER = "volume.kubernetes.io/storage-provisioner"
BETA_STORAGE_PROVISIONER = "volume.beta.kubernetes.io/storage-provisioner"
"""Both on a claim: the provisioner that should create its volume."""
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
"""On a volume: the provisioner that created it and will delete it."""
MIGRATED_TO = "pv.kubernetes.io/migrated-to"
"""On a volume of a former in-tree plugin: the CSI driver that manages it."""

RESIZER = "volume.kubernetes.io/storage-resizer"
"""On a claim with an in-tree cloud volume: the CSI driver that resizes it."""

STORAGE_CLASS = "volume.beta.kubernetes.io/storage-class"
"""On a claim or a volume: the predecessor of `storageClassName`, which it overrides."""
DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"
BETA_DEFAULT_CLASS = "storageclass.beta.kubernetes.io/is-default-class"
"""Both on a StorageClass: "true" marks the default class."""

USED_ON = "hanse.io/used-on-nodes"
"""On a hostPath volume: the Nodes on which Pods have used it, separated by commas."""
