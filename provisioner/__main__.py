"""The `provision` command, also available as `python -m provisioner`."""

from cluster.cli_support.extras import require_extra


def main() -> None:
    """
    Run the command. It is installed even without the `operator` extra, so check for that before importing the CLI.
    """
    require_extra("operator", "provision")
    from provisioner.cli import main as run

    run()


if __name__ == "__main__":
    main()
