"""Decide from its class whether Hanse's ingress controller handles an Ingress."""

from collections.abc import Mapping

from cluster.machinery.objects import Object

CONTROLLER = "hanse.io/ingress"
"""The `spec.controller` of the IngressClasses that Hanse manages."""
CLASS = "hanse"
"""The IngressClass that a new cluster has."""
OLD_CLASS = "kubernetes.io/ingress.class"
IS_DEFAULT = "ingressclass.kubernetes.io/is-default-class"


def is_managed_ingress(ingress: Object, classes: Mapping[str, Object]) -> bool:
    """Return whether Hanse manages the Ingress's class or, if it has none, the default class."""
    annotations = ingress["metadata"].get("annotations") or {}
    named = (ingress.get("spec") or {}).get("ingressClassName") or annotations.get(OLD_CLASS)
    if named:
        return _is_managed_class(classes.get(named)) if named in classes else named == CLASS
    return any(
        _is_managed_class(ingress_class)
        and (ingress_class["metadata"].get("annotations") or {}).get(IS_DEFAULT) == "true"
        for ingress_class in classes.values()
    )


def _is_managed_class(ingress_class: Object | None) -> bool:
    return ((ingress_class or {}).get("spec") or {}).get("controller") == CONTROLLER
