"""Moto's server with the rules that moto does not enforce. It runs in moto's environment (see moto_server.py)."""

import functools
import gc
import logging
import sys

from clouds.aws_models import shared_models


def cache_lookups() -> None:
    """Moto lists its packages and a thousand methods for each request, which takes most of its time."""
    from moto.core import responses
    from moto.moto_server.werkzeug_app import DomainDispatcherApplication as Dispatcher

    responses.method_names_from_class = functools.cache(responses.method_names_from_class)
    Dispatcher.get_backend_for_host = functools.cache(Dispatcher.get_backend_for_host)


if __name__ == "__main__":
    gc.set_threshold(200_000, 20, 100)  # the API models are millions of objects that stay
    logging.getLogger("werkzeug").setLevel(logging.WARNING)
    with shared_models():
        import moto_strict  # noqa: F401 - patches moto
        from moto.server import main

        cache_lookups()
        main(sys.argv[1:])
