"""
Read the `--config` file, a KubeSchedulerConfiguration (kubescheduler.config.k8s.io/v1).

Pure, except for `read_configuration`. Unsupported settings are rejected. Settings that only tune upstream's
implementation are listed in `without_effect`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from cluster.machinery.config_files import ConfigReader, Fields, read
from cluster.machinery.field_errors import duplicate, forbidden, invalid, required
from cluster.scheduler.plugins.args import read_arguments
from cluster.scheduler.plugins.registry import read_plugins
from cluster.scheduler.profile import DEFAULT_PROFILE, DEFAULT_SCHEDULER, Profile
from cluster.scheduler.queue import FIRST_BACKOFF, LAST_BACKOFF

KIND = "KubeSchedulerConfiguration"
API_VERSION = "kubescheduler.config.k8s.io/v1"
_TUNES = ("parallelism", "enableProfiling", "enableContentionProfiling", "delayCacheUntilActive")
_CLIENT_TUNES = ("acceptContentTypes", "contentType", "qps", "burst")
_ELECTION = {
    "leaderElect": "leader_elect",
    "leaseDuration": "leader_elect_lease_duration",
    "renewDeadline": "leader_elect_renew_deadline",
    "retryPeriod": "leader_elect_retry_period",
    "resourceLock": "leader_elect_resource_lock",
    "resourceName": "leader_elect_resource_name",
    "resourceNamespace": "leader_elect_resource_namespace",
}


@dataclass(frozen=True, slots=True)
class Configuration:
    profiles: tuple[Profile, ...] = (DEFAULT_PROFILE,)
    first_backoff: float = FIRST_BACKOFF
    last_backoff: float = LAST_BACKOFF
    kubeconfig: str = ""
    flags: Mapping[str, Any] = field(default_factory=dict)
    """The file's leader election settings, by the name of the equivalent flag."""
    without_effect: tuple[str, ...] = ()
    """Fields that are accepted but have no effect."""


def read_configuration(path: str) -> Configuration:
    """Read and validate the file. Raises OSError, or ValueError listing every invalid field."""
    document, reading = read(path, KIND, (API_VERSION,))
    configuration = _configuration(document, reading)
    reading.finish(KIND)
    return configuration


def _configuration(fields: Fields, reading: ConfigReader) -> Configuration:
    reading.known(
        fields,
        "",
        (
            "apiVersion", "kind", "leaderElection", "clientConnection", "percentageOfNodesToScore",
            "podInitialBackoffSeconds", "podMaxBackoffSeconds", "profiles", "extenders", *_TUNES,
        ),
    )  # fmt: skip
    if fields.get("extenders"):
        reading.errors.append(forbidden("extenders", "scheduler extenders are not supported"))
    client = reading.fields(fields.get("clientConnection"), "clientConnection")
    reading.known(client, "clientConnection", ("kubeconfig", *_CLIENT_TUNES))
    election = reading.fields(fields.get("leaderElection"), "leaderElection")
    reading.known(election, "leaderElection", tuple(_ELECTION))
    first = reading.number(fields.get("podInitialBackoffSeconds"), "podInitialBackoffSeconds", int(FIRST_BACKOFF))
    last = reading.number(fields.get("podMaxBackoffSeconds"), "podMaxBackoffSeconds", int(LAST_BACKOFF))
    if first <= 0:
        reading.errors.append(invalid("podInitialBackoffSeconds", first, "must be greater than 0"))
    if last < first:
        text = "must be greater than or equal to PodInitialBackoffSeconds"
        reading.errors.append(invalid("podMaxBackoffSeconds", last, text))
    return Configuration(
        profiles=_profiles(fields, reading),
        first_backoff=first,
        last_backoff=last,
        kubeconfig=reading.text(client.get("kubeconfig"), "clientConnection.kubeconfig"),
        flags={_ELECTION[name]: value for name, value in election.items() if name in _ELECTION},
        without_effect=(
            *(name for name in _TUNES if name in fields),
            *(f"clientConnection.{name}" for name in _CLIENT_TUNES if name in client),
        ),
    )


def _profiles(fields: Fields, reading: ConfigReader) -> tuple[Profile, ...]:
    percentage = _percentage(fields, reading, "percentageOfNodesToScore", 0)
    profiles = reading.objects(fields.get("profiles"), "profiles") or [("profiles[0]", {})]
    by_name: dict[str, Profile] = {}
    for path, profile in profiles:
        reading.known(profile, path, ("schedulerName", "percentageOfNodesToScore", "plugins", "pluginConfig"))
        name = reading.text(profile.get("schedulerName"), f"{path}.schedulerName")
        if not name and len(profiles) == 1:
            name = DEFAULT_SCHEDULER
        if not name:
            reading.errors.append(required(f"{path}.schedulerName"))
        if name in by_name:
            reading.errors.append(duplicate(f"{path}.schedulerName", name))
        plugins = read_plugins(reading, reading.fields(profile.get("plugins"), f"{path}.plugins"), f"{path}.plugins")
        arguments = read_arguments(reading, profile.get("pluginConfig"), f"{path}.pluginConfig", API_VERSION)
        by_name[name] = Profile(
            name=name,
            filters=plugins.filters,
            weights=plugins.weights,
            preempts=plugins.preempts,
            nodes_to_score=_percentage(profile, reading, f"{path}.percentageOfNodesToScore", percentage),
            **arguments,
        )
    return tuple(by_name.values())


def _percentage(fields: Fields, reading: ConfigReader, path: str, default: int) -> int:
    value = reading.number(fields.get("percentageOfNodesToScore"), path, default)
    if not 0 <= value <= 100:
        reading.errors.append(invalid(path, value, "not in valid range [0-100]"))
    return value
