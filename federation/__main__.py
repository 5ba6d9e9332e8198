"""`federate …`: the federation operator's entry point."""

from cluster.cli_support.extras import require_extra
from cluster.cli_support.operator_files import run_command
from cluster.process.environment import set_up_process


def main() -> None:
    """The entry point. It is installed without the extra as well, so nothing of that is imported before the check."""
    require_extra("operator", "federate")
    from federation.cli import federate

    set_up_process()
    run_command(lambda: federate(prog_name="federate"))


if __name__ == "__main__":
    main()
