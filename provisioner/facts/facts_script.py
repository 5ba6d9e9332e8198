"""The source of `collect_facts`, which is sent to hosts."""

import inspect

from provisioner.facts import collect_facts

SOURCE = inspect.getsource(collect_facts).encode()
