"""Serves BackupSchedules as templates. A VolumeRestore acts once on one cluster's claims, so it is not served."""

from cluster.api.custom_resource import established
from cluster.data.kinds import SCHEDULES, definitions
from cluster.machinery.objects import Object, name_of


def definition() -> Object:
    return established(next(crd for crd in definitions() if name_of(crd) == SCHEDULES.qualified))
