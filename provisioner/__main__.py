"""`provision …`, also as `python -m provisioner`."""

from cluster.cli_support.extras import require_extra


def main() -> None:
    """The entry point. It is installed without the extra as well, so nothing of that is imported before the check."""
    require_extra("operator", "provision")
    from provisioner.cli import main as run

    run()


if __name__ == "__main__":
    main()
