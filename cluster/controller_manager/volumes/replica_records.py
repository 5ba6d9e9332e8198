"""The controller manager's cache of the records of replicated volumes."""

import logging

from cluster.api.resources import CONFIG_MAPS
from cluster.api.storage.replicas import NAME, NAMESPACE, Record, decode_record
from cluster.client.informer import Informer
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key, Object

log = logging.getLogger(__name__)

RECORDS_KEY = Key(NAMESPACE, NAME)


def records_informer(context: Context) -> Informer:
    return context.informers.of(CONFIG_MAPS, namespace=NAMESPACE, field_selector=f"metadata.name={NAME}")


def readable_records(config_map: Object | None) -> dict[str, Record]:
    """Return the records by their volumes. A damaged one is logged, and does not affect the others."""
    records = {}
    for name, text in ((config_map or {}).get("data") or {}).items():
        try:
            records[name] = decode_record(name, text)
        except ValueError as error:
            log.error("%s", error)
    return records
