"""
kube-scheduler: `python -m cluster.scheduler --kubeconfig=F [--config=F] [--leader-elect=false]`.
"""

import argparse
import sys
from collections.abc import Sequence
from dataclasses import replace

from cluster.api import versions
from cluster.client.component import add_component_flags, load_for_leader, parse_flags, run_component
from cluster.client.rest import ApiClient
from cluster.scheduler.configuration import Configuration, read_configuration
from cluster.scheduler.profile import DEFAULT_SCHEDULER
from cluster.settings import SCHEDULER_PORT


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="kube-scheduler", description="Assigns Pods to Nodes.", allow_abbrev=False)
    add_component_flags(parser, lease="kube-scheduler", port=SCHEDULER_PORT)
    versions.add_flag(parser)
    parser.add_argument("--config", help="KubeSchedulerConfiguration file with profiles, plugins and their arguments")
    parser.add_argument(
        "--scheduler-name", default=DEFAULT_SCHEDULER, help="schedule Pods with this spec.schedulerName"
    )
    return parser


def parse(argv: Sequence[str]) -> tuple[argparse.Namespace, Configuration]:
    """Parse the flags and the configuration file. Flags take precedence. Exits with 2 if either is invalid."""
    parser = _parser()
    early = _early_flags(argv) if any(arg.partition("=")[0] == "--config" for arg in argv) else None
    if early is None or not (path := early.config):
        options = parse_flags(parser, argv)
        profiles = tuple(replace(p, name=options.scheduler_name) for p in Configuration().profiles)
        return options, Configuration(profiles)
    try:
        with versions.serving(early.emulated_version):
            configuration = read_configuration(path)
    except (OSError, ValueError) as error:
        parser.error(str(error))
    # argparse converts string defaults with the flag's type, as if they were given on the command line.
    parser.set_defaults(**{name: _as_flag_value(value) for name, value in configuration.flags.items()})
    arguments = list(argv)
    if configuration.kubeconfig and not any(arg.partition("=")[0] == "--kubeconfig" for arg in arguments):
        arguments.append(f"--kubeconfig={configuration.kubeconfig}")
    options = parse_flags(parser, arguments)
    if configuration.without_effect:
        names = ", ".join(configuration.without_effect)
        sys.stderr.write(f"{parser.prog}: {path}: ignoring fields that have no effect: {names}\n")
    return options, configuration


def _early_flags(argv: Sequence[str]) -> argparse.Namespace:
    """Parse the flags that are needed to read the configuration file, which provides the other flags' defaults."""
    parser = argparse.ArgumentParser(prog="kube-scheduler", add_help=False, allow_abbrev=False)
    parser.add_argument("--config")
    versions.add_flag(parser)
    return parser.parse_known_args(argv)[0]


def _as_flag_value(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def main(argv: Sequence[str] | None = None) -> int:
    options, configuration = parse(sys.argv[1:] if argv is None else argv)
    versions.serve(options.emulated_version)

    async def lead(client: ApiClient) -> None:
        await load_for_leader("cluster.scheduler.scheduler")
        from cluster.scheduler.scheduler import Scheduler

        await Scheduler(client, configuration).run()

    return run_component(options, "scheduler", lead)


if __name__ == "__main__":
    sys.exit(main())
