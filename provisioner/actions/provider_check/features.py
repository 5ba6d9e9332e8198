"""What the creation of a cluster shows about the optional features of its provider. Pure."""

from collections.abc import Iterator

from inventory.sources.cloud import CloudSettings, InternetAccess
from provisioner.actions.provider_check.report import Result, Status
from provisioner.machines.cloud.descriptor import CloudDescriptor
from provisioner.machines.descriptor import Feature, ProviderDescriptor


def feature_results(descriptor: ProviderDescriptor, settings: CloudSettings) -> Iterator[Result]:
    """Yield a result for each feature that the provider has, and that only an option turns on."""
    optional = {
        Feature.SUBNETS: ("existing subnets", "--subnets", settings.given is not None),
        Feature.PRIVATE: ("private machines", "--private", settings.way_out != InternetAccess.ADDRESSES),
        Feature.DNS_NAME: ("DNS name", "--dns-name", bool(settings.dns_name)),
        Feature.SPOT: ("spot machines", "--spot-workers", settings.spot_workers),
    }
    for feature, (name, option, is_used) in optional.items():
        if feature not in descriptor.features:
            continue
        if not is_used:
            yield Result(name, Status.SKIPPED, f"add {option} to check it")
        elif feature is Feature.SPOT and settings.full_price:
            yield Result(name, Status.SKIPPED, "there was no spot capacity")
        else:
            yield Result(name, Status.PASSED, f"the cluster was created with {option}")
    if isinstance(descriptor, CloudDescriptor) and descriptor.csi_driver:
        yield Result("cloud disks", Status.SKIPPED, f"Hanse does not install the driver {descriptor.csi_driver}")
