"""Entry point of the `federate` command."""

from cluster.cli_support.extras import require_extra
from cluster.cli_support.operator_files import run_command
from cluster.process.environment import set_up_process


def main() -> None:
    """Run the command. It is installed even without the `operator` extra, so check for that before importing."""
    require_extra("operator", "federate")
    from federation.cli import federate

    set_up_process()
    run_command(lambda: federate(prog_name="federate"))


if __name__ == "__main__":
    main()
